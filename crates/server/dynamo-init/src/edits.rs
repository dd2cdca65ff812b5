//! Changes single settings in an operator's TOML file, and keeps its comments and all other settings.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use toml::de::DeTable;
use toml::{Table, Value};

use crate::{AdditionError, Files, OperatorFileError, WriteError};

/// A file whose changes exist only in memory until [`apply`](Self::apply).
#[derive(Debug)]
pub(crate) struct Edit {
    root: PathBuf,
    /// The path from the cluster's directory.
    pub(crate) file: String,
    text: String,
    pub(crate) table: Table,
    pub(crate) is_changed: bool,
}

impl Edit {
    pub(crate) fn read(root: &Path, file: String) -> Result<Self, AdditionError> {
        let path = root.join(&file);
        let unreadable = |source| OperatorFileError::Read { path: path.clone(), source };
        let text = dynamo_text::read(&path).map_err(unreadable)?;
        let table = text.parse().map_err(|error: toml::de::Error| AdditionError::Edit {
            path,
            key: "seeds".to_owned(),
            reason: format!("the file is not TOML: {}", error.message()),
        })?;
        Ok(Self { root: root.to_owned(), file, text, table, is_changed: false })
    }

    /// Sets a key such as `seeds` or `advertise.address`.
    pub(crate) fn set(&mut self, key: &str, value: impl Into<Value>) -> Result<(), AdditionError> {
        let (value, mut wanted) = (value.into(), self.table.clone());
        let (section, name) = key.split_once('.').map_or((None, key), |(s, name)| (Some(s), name));
        let parent = match section {
            Some(section) => wanted.entry(section).or_insert(Table::new().into()).as_table_mut(),
            None => Some(&mut wanted),
        };
        if parent.is_some_and(|it| it.insert(name.into(), value.clone()).as_ref() == Some(&value)) {
            return Ok(());
        }
        // TOML has several ways to write a table. Take the first text that parses to the wanted values.
        let mut texts = candidates(&self.text, section, name, &value).into_iter();
        let text = texts.find(|text| text.parse::<Table>().is_ok_and(|found| found == wanted));
        self.text = text.ok_or_else(|| AdditionError::Edit {
            path: self.root.join(&self.file),
            key: key.to_owned(),
            reason: format!(
                "its table is written inline; add `{name} = {value}` to it, and repeat"
            ),
        })?;
        (self.table, self.is_changed) = (wanted, true);
        Ok(())
    }

    /// Adds the text of an entry to the array of tables at `key`.
    pub(crate) fn append(&mut self, key: &str, entry: &str) -> Result<(), AdditionError> {
        let text = format!("{}\n{entry}", self.text);
        self.table = text.parse().map_err(|_: toml::de::Error| AdditionError::Edit {
            path: self.root.join(&self.file),
            key: key.to_owned(),
            reason: "it or its table is written inline; use table headers instead, and retry"
                .to_owned(),
        })?;
        (self.text, self.is_changed) = (text, true);
        Ok(())
    }

    pub(crate) fn apply(&self) -> Result<(), WriteError> {
        replace_like(&self.root, &self.file, &self.text, &self.file)
    }
}

/// Replaces `file`, and gives it the owner and mode of `model`, because the node may run as another user.
pub(crate) fn replace_like(
    root: &Path,
    file: &str,
    text: &str,
    model: &str,
) -> Result<(), WriteError> {
    let path = root.join(file);
    let failed = |source| WriteError { path: path.clone(), source };
    let model = root.join(model).metadata().map_err(failed)?;
    let mut files = Files::new(root);
    files.secret(file, text);
    files.replace()?;
    chown(&path, Some(model.uid()), Some(model.gid())).map_err(failed)?;
    fs::set_permissions(&path, model.permissions()).map_err(failed)
}

/// The texts that may result from setting a key, the most readable first.
fn candidates(text: &str, section: Option<&str>, name: &str, value: &Value) -> Vec<String> {
    let document = DeTable::parse(text).expect("the text has been parsed before");
    let spliced = |from: usize, to: usize, new: &str| [&text[..from], new, &text[to..]].concat();
    let header = section.and_then(|section| document.get_ref().get(section));
    let old = match section {
        Some(_) => header.and_then(|table| table.get_ref().get(name)),
        None => document.get_ref().get(name),
    };
    if let Some(old) = old {
        return vec![spliced(old.span().start, old.span().end, &value.to_string())];
    }
    let line = format!("{name} = {value}\n");
    let comments = text.split_inclusive('\n').take_while(|line| line.starts_with('#'));
    let top = comments.map(str::len).sum();
    let Some(section) = section else { return vec![spliced(top, top, &line)] };
    let mut texts = vec![format!("{text}\n[{section}]\n{line}")];
    if let Some(start) = header.map(|table| table.span().start) {
        let end = text[start..].find('\n').map_or(text.len(), |length| start + length);
        texts.push(spliced(end, end, &format!("\n{}", line.trim_end())));
    }
    texts.push(spliced(top, top, &format!("{section}.{line}")));
    texts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_address(text: &str) -> Result<String, AdditionError> {
        let place = tempfile::tempdir().unwrap();
        fs::write(place.path().join("file"), text).unwrap();
        let mut edit = Edit::read(place.path(), "file".into())?;
        edit.set("advertise.address", "a:1").map(|()| edit.text)
    }

    #[test]
    fn a_setting_joins_its_table_in_the_form_that_the_file_uses() {
        for (before, after) in [
            ("data = 'd' # mine\n", "data = 'd' # mine\n\n[advertise]\naddress = \"a:1\"\n"),
            ("[advertise]\naddress = 'b:2' # mine\n", "[advertise]\naddress = \"a:1\" # mine\n"),
            (
                "[advertise]\nname = 'n'\n[http]",
                "[advertise]\naddress = \"a:1\"\nname = 'n'\n[http]",
            ),
            (
                "# mine\nadvertise.name = 'n'",
                "# mine\nadvertise.address = \"a:1\"\nadvertise.name = 'n'",
            ),
            ("advertise = { address = 'a:1' }", "advertise = { address = 'a:1' }"),
        ] {
            assert_eq!(with_address(before).unwrap(), after);
        }
        let refused = with_address("advertise = { name = 'n' }").unwrap_err().to_string();
        assert!(refused.contains("add `address = \"a:1\"` to it"), "{refused}");
    }
}
