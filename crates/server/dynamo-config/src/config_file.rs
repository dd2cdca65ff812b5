//! Reads the settings from a file, the environment and arguments. Each overrides the one before.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

use thiserror::Error;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::access::{BucketScope, Credential, Permission};
use crate::settings::{Given, Kind, SETTINGS, Setting, Settings, nearest};
use crate::token_files::check_configured_token;

pub use crate::token_files::read_token;

/// Where a setting was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// In a file.
    File {
        /// The configuration file.
        path: PathBuf,
        /// From 1.
        line: usize,
        /// From 1, in characters.
        column: usize,
    },
    /// In the environment.
    Variable(String),
    /// On the command line.
    Argument,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, line, column } => write!(f, "{}:{line}:{column}", path.display()),
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::Argument => f.write_str("argument --set"),
        }
    }
}

/// Why the settings cannot be used.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration {}", path.display())]
    Read {
        /// The configuration file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file is not TOML.
    #[error("{origin}: {message}")]
    Syntax {
        /// The place of the mistake.
        origin: Origin,
        /// What the parser says.
        message: String,
    },
    /// No setting has this key.
    #[error("{origin}: there is no setting `{key}`{}", hint(nearest))]
    UnknownKey {
        /// The place of the mistake.
        origin: Origin,
        /// The key.
        key: String,
        /// A setting of a similar name.
        nearest: Option<&'static str>,
    },
    /// The value is invalid for its setting.
    #[error("{origin}: {key}: {reason}")]
    Value {
        /// The place of the mistake.
        origin: Origin,
        /// The key.
        key: String,
        /// What is wrong with the value.
        reason: String,
    },
    /// Both settings for one token are given.
    #[error(
        "`http.token` and `http.token_file` exclude each other; set one of them to an empty text"
    )]
    TwoTokens,
}

fn hint(nearest: &Option<&'static str>) -> String {
    nearest.map_or(String::new(), |key| format!("; did you mean `{key}`?"))
}

/// Reads the settings: defaults, then the file, then the variables, then the arguments
/// (`key=value`). Relative paths in variables and arguments start at `working`.
/// Variables that name no setting are left to [`unknown_variables`].
///
/// # Errors
/// The first mistake, with its place.
pub fn load(
    file: &Path,
    variables: impl IntoIterator<Item = (String, String)>,
    arguments: &[String],
    working: &Path,
) -> Result<Settings, ConfigError> {
    let text = dynamo_text::read(file)
        .map_err(|source| ConfigError::Read { path: file.to_owned(), source })?;
    let base = file.parent().unwrap_or(Path::new(""));
    let base = if base.is_absolute() { base.to_owned() } else { working.join(base) };
    let mut settings = Settings::defaults(&base);
    settings.private_files.push(working.join(file));
    FileReader { path: file, text: &text, base: &base }.apply(&mut settings)?;
    override_settings(settings, variables, arguments, working)
}

/// Like [`load`], without a file. Relative paths start at `working`.
///
/// # Errors
/// The first mistake, with its place.
pub fn load_without_file(
    variables: impl IntoIterator<Item = (String, String)>,
    arguments: &[String],
    working: &Path,
) -> Result<Settings, ConfigError> {
    override_settings(Settings::defaults(working), variables, arguments, working)
}

/// Whether a variable or an argument gives the setting with this key.
pub fn is_given(
    key: &str,
    variables: impl IntoIterator<Item = (String, String)>,
    arguments: &[String],
) -> bool {
    let mut of_variables = variables.into_iter().filter_map(|(name, _)| setting_of(&name));
    let mut of_arguments = arguments.iter().filter_map(|argument| argument.split_once('='));
    of_variables.any(|setting| setting.key == key) || of_arguments.any(|(it, _)| it.trim() == key)
}

fn override_settings(
    mut settings: Settings,
    variables: impl IntoIterator<Item = (String, String)>,
    arguments: &[String],
    working: &Path,
) -> Result<Settings, ConfigError> {
    apply_variables(&mut settings, variables, working)?;
    for argument in arguments {
        let (key, text) = argument.split_once('=').unwrap_or((argument, ""));
        let setting = Setting::find(key.trim()).ok_or_else(|| unknown(Origin::Argument, key))?;
        apply(&mut settings, setting, Given { text, base: working }, || Origin::Argument)?;
    }
    add_own_token(&mut settings)?;
    Ok(settings)
}

/// Adds the token of `http.token` or `http.token_file` to those of `http.tokens`.
fn add_own_token(settings: &mut Settings) -> Result<(), ConfigError> {
    let http = &mut settings.http;
    match (http.token.take(), http.token_file.take()) {
        (None, None) => {}
        (Some(credential), None) => http.credentials.push(credential),
        (None, Some((path, credential))) => {
            settings.token_files.insert(http.credentials.len(), path.clone());
            settings.private_files.push(path);
            http.credentials.push(credential);
        }
        (Some(_), Some(_)) => return Err(ConfigError::TwoTokens),
    }
    Ok(())
}

fn apply(
    settings: &mut Settings,
    setting: &Setting,
    given: Given<'_>,
    origin: impl FnOnce() -> Origin,
) -> Result<(), ConfigError> {
    // A file of variables with CRLF line ends leaves a CR on each value. Only paths may have spaces
    // at their ends.
    let text = if setting.kind == Kind::Path { given.text } else { given.text.trim() };
    (setting.apply)(settings, Given { text, ..given }).map_err(|reason| ConfigError::Value {
        origin: origin(),
        key: setting.key.to_owned(),
        reason,
    })?;
    settings.sizing.note_given(setting.key);
    Ok(())
}

fn apply_variables(
    settings: &mut Settings,
    variables: impl IntoIterator<Item = (String, String)>,
    working: &Path,
) -> Result<(), ConfigError> {
    for (name, text) in variables {
        if let Some(setting) = setting_of(&name) {
            let given = Given { text: &text, base: working };
            apply(settings, setting, given, || Origin::Variable(name))?;
        }
    }
    Ok(())
}

/// The variables that begin with `DYNAMO_` and name no setting. They deserve only a warning, because
/// Kubernetes sets `DYNAMO_PORT` and others for a service named `dynamo`.
pub fn unknown_variables(names: impl IntoIterator<Item = String>) -> Vec<ConfigError> {
    let ours = names.into_iter().filter(|name| name.starts_with("DYNAMO_"));
    ours.filter(|name| setting_of(name).is_none() && !OTHER_VARIABLES.contains(&name.as_str()))
        .map(|name| unknown(Origin::Variable(name.clone()), &name))
        .collect()
}

fn setting_of(variable: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.variable() == variable)
}

/// Variables with our prefix that belong to other programs of the project.
const OTHER_VARIABLES: [&str; 6] = [
    "DYNAMO_CI_TARGET",
    "DYNAMO_CONFIG",
    "DYNAMO_LOG",
    "DYNAMO_MODEL_SEEDS",
    "DYNAMO_MODEL_TRACE",
    "DYNAMO_TOKEN",
];

fn unknown(origin: Origin, key: &str) -> ConfigError {
    let keys = SETTINGS.iter().map(|setting| setting.key).chain(["http.tokens"]);
    let tables = keys.clone().filter_map(|key| Some(key.split_once('.')?.0));
    let nearest = nearest(key, keys.chain(tables).filter(|name| *name != key));
    ConfigError::UnknownKey { origin, key: key.to_owned(), nearest }
}

/// Reads one configuration file, and names the line and column of each mistake.
struct FileReader<'a> {
    path: &'a Path,
    text: &'a str,
    base: &'a Path,
}

impl FileReader<'_> {
    fn origin(&self, span: &Range<usize>) -> Origin {
        let (line, column) = line_and_column(self.text, span.start);
        Origin::File { path: self.path.to_owned(), line, column }
    }

    fn refuse(&self, span: &Range<usize>, key: &str, reason: impl Into<String>) -> ConfigError {
        ConfigError::Value { origin: self.origin(span), key: key.to_owned(), reason: reason.into() }
    }

    fn apply(&self, settings: &mut Settings) -> Result<(), ConfigError> {
        let table = DeTable::parse(self.text).map_err(|error| ConfigError::Syntax {
            origin: self.origin(&error.span().unwrap_or(0..0)),
            message: syntax_message(self.text, &error),
        })?;
        self.apply_table(settings, table.get_ref(), "")
    }

    fn apply_table(
        &self,
        settings: &mut Settings,
        table: &DeTable<'_>,
        prefix: &str,
    ) -> Result<(), ConfigError> {
        for (name, value) in table {
            let key = format!("{prefix}{}", name.get_ref());
            if key == "http.tokens" {
                settings.http.credentials = self.tokens(value)?;
                settings.token_files = self.token_files(value);
                settings.private_files.extend(settings.token_files.values().cloned());
            } else if key == "http.tls" && value.get_ref().as_table().is_none_or(|t| t.is_empty()) {
                // The operator wants HTTPS, and must not get plain HTTP instead.
                let reason = "expected a table with `certificate` and `key`";
                return Err(self.refuse(&value.span(), &key, reason));
            } else if let Some(setting) = Setting::find(&key) {
                let text = self.scalar(setting, value)?;
                let given = Given { text: &text, base: self.base };
                apply(settings, setting, given, || self.origin(&value.span()))?;
            } else if let DeValue::Table(inner) = value.get_ref()
                && is_table_of_settings(&key)
            {
                self.apply_table(settings, inner, &format!("{key}."))?;
            } else {
                return Err(unknown(self.origin(&name.span()), &key));
            }
        }
        Ok(())
    }

    /// The text of a value whose TOML type fits the setting.
    fn scalar(
        &self,
        setting: &Setting,
        value: &Spanned<DeValue<'_>>,
    ) -> Result<String, ConfigError> {
        let wanted = match (setting.kind, value.get_ref()) {
            (Kind::Boolean, DeValue::Boolean(flag)) => return Ok(flag.to_string()),
            (Kind::Count | Kind::Bytes, DeValue::Integer(number)) => {
                match i128::from_str_radix(number.as_str(), number.radix()) {
                    Ok(number) => return Ok(number.to_string()),
                    Err(_) => "a smaller number",
                }
            }
            (Kind::List, DeValue::Array(items)) => {
                match items.iter().map(|item| item.get_ref().as_str()).collect::<Option<Vec<_>>>() {
                    Some(texts) => return Ok(texts.join(",")),
                    None => "only strings in the list",
                }
            }
            (Kind::Bytes | Kind::Path | Kind::Address, DeValue::String(text))
            | (Kind::Text | Kind::Duration | Kind::List, DeValue::String(text)) => {
                return Ok(text.to_string());
            }
            (Kind::Boolean, _) => "`true` or `false`",
            (Kind::List, _) => "a list of strings",
            (Kind::Count, _) => "a whole number",
            (Kind::Bytes, _) => "a whole number or a string like \"64MiB\"",
            (Kind::Duration, _) => "a string like \"500ms\"",
            (Kind::Path | Kind::Address | Kind::Text, _) => "a string",
        };
        let found = value.get_ref().type_str();
        Err(self.refuse(&value.span(), setting.key, format!("expected {wanted}, found {found}")))
    }

    fn tokens(&self, value: &Spanned<DeValue<'_>>) -> Result<Vec<Credential>, ConfigError> {
        let key = "http.tokens";
        let entries = value.get_ref().as_array();
        let entries = entries.ok_or_else(|| self.refuse(&value.span(), key, "expected a list"))?;
        entries.iter().map(|entry| self.token(entry)).collect()
    }

    fn token_files(&self, tokens: &Spanned<DeValue<'_>>) -> BTreeMap<usize, PathBuf> {
        let entries = tokens.get_ref().as_array().into_iter().flatten().enumerate();
        let file = |(index, entry): (usize, &Spanned<DeValue<'_>>)| {
            Some((index, self.base.join(entry.get_ref().get("token_file")?.get_ref().as_str()?)))
        };
        entries.filter_map(file).collect()
    }

    fn token(&self, entry: &Spanned<DeValue<'_>>) -> Result<Credential, ConfigError> {
        let key = "http.tokens";
        let whole = entry.span();
        let table = entry.get_ref().as_table();
        let table = table.ok_or_else(|| self.refuse(&whole, key, "expected a table"))?;
        let (mut principal, mut token, mut permissions) = (None, None, BTreeSet::new());
        let mut buckets = BucketScope::default();
        for (name, value) in table {
            let text = value.get_ref().as_str();
            let text = || text.ok_or_else(|| self.refuse(&value.span(), key, "expected a string"));
            match name.get_ref().as_ref() {
                "principal" => principal = Some(text()?.to_owned()),
                "token" if token.is_none() => token = Some(text()?.to_owned()),
                "token_file" if token.is_none() => {
                    token = Some(self.token_file(text()?, &value.span())?);
                }
                "token" | "token_file" => {
                    let reason = "`token` and `token_file` exclude each other";
                    return Err(self.refuse(&value.span(), key, reason));
                }
                "permissions" => permissions = self.permissions(value)?,
                "buckets" => buckets = self.buckets(value)?,
                other => {
                    let key = format!("{key}.{other}");
                    let origin = self.origin(&name.span());
                    let nearest = nearest(
                        other,
                        ["principal", "token", "token_file", "permissions", "buckets"],
                    );
                    return Err(ConfigError::UnknownKey { origin, key, nearest });
                }
            }
        }
        let missing = |what: &str| self.refuse(&whole, key, format!("`{what}` is missing"));
        let principal = principal.ok_or_else(|| missing("principal"))?;
        let token = token.ok_or_else(|| missing("token"))?;
        check_configured_token(&token).map_err(|reason| self.refuse(&whole, key, reason))?;
        if permissions.is_empty() {
            return Err(missing("permissions"));
        }
        Ok(Credential::new(principal, token.as_bytes(), permissions).limited_to(buckets))
    }

    fn token_file(&self, path: &str, span: &Range<usize>) -> Result<String, ConfigError> {
        read_token(&self.base.join(path))
            .map_err(|reason| self.refuse(span, "http.tokens.token_file", reason))
    }

    fn permissions(
        &self,
        value: &Spanned<DeValue<'_>>,
    ) -> Result<BTreeSet<Permission>, ConfigError> {
        let reason =
            "expected a list of \"read\", \"write\", \"script\", \"admin\" and \"monitor\"";
        let refused = || self.refuse(&value.span(), "http.tokens.permissions", reason);
        let names = value.get_ref().as_array().ok_or_else(refused)?;
        let permission = |name: &Spanned<DeValue<'_>>| {
            name.get_ref().as_str().and_then(Permission::from_name).ok_or_else(refused)
        };
        names.iter().map(permission).collect()
    }

    fn buckets(&self, value: &Spanned<DeValue<'_>>) -> Result<BucketScope, ConfigError> {
        let names = value.get_ref().as_array().and_then(|names| {
            names.iter().map(|name| name.get_ref().as_str()).collect::<Option<Vec<_>>>()
        });
        let names = names.ok_or_else(|| "expected a list of strings".to_owned());
        let scope = names.and_then(|names| BucketScope::parse(&names));
        scope.map_err(|reason| self.refuse(&value.span(), "http.tokens.buckets", reason))
    }
}

fn is_table_of_settings(key: &str) -> bool {
    let prefix = format!("{key}.");
    SETTINGS.iter().any(|setting| setting.key.starts_with(&prefix))
}

/// The parser's message, and the likely cause if the line was pasted.
pub(crate) fn syntax_message(text: &str, error: &toml::de::Error) -> String {
    let line =
        error.span().and_then(|span| text.lines().nth(line_and_column(text, span.start).0 - 1));
    match line.and_then(dynamo_text::pasting_mistake) {
        Some(cause) => format!("{}: {cause}", error.message()),
        None => error.message().to_owned(),
    }
}

pub(crate) fn line_and_column(text: &str, offset: usize) -> (usize, usize) {
    let before = text.get(..offset).unwrap_or(text);
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or("").chars().count() + 1;
    (line, column)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load_text(
        text: &str,
        variables: &[(&str, &str)],
        arguments: &[&str],
    ) -> Result<Settings, ConfigError> {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("dynamo.toml");
        std::fs::write(&file, text).unwrap();
        std::fs::write(directory.path().join("token"), "0123456789abcdef\n").unwrap();
        let variables = variables.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
        let arguments: Vec<_> = arguments.iter().map(|a| (*a).to_owned()).collect();
        load(&file, variables, &arguments, Path::new("/work"))
    }

    #[test]
    fn the_argument_beats_the_variable_beats_the_file_beats_the_default() {
        let file = "[limits]\nsiblings_max = 5\n";
        let variable = [("DYNAMO_LIMITS_SIBLINGS_MAX", "6"), ("HOME", "/"), ("DYNAMO_CONFIG", "x")];
        let siblings = |s: Result<Settings, _>| s.unwrap().limits.siblings_max;
        assert_eq!(siblings(load_text("", &[], &[])), 100);
        assert_eq!(siblings(load_text(file, &[], &[])), 5);
        assert_eq!(siblings(load_text(file, &variable, &[])), 6);
        assert_eq!(siblings(load_text(file, &variable, &["limits.siblings_max=7"])), 7);
    }

    #[test]
    fn relative_paths_start_at_the_file_or_the_working_directory() {
        let settings = load_text("data = \"d\"", &[("DYNAMO_IDENTITY", "i")], &[]).unwrap();
        assert!(settings.data.is_absolute() && settings.data.ends_with("d"));
        assert_eq!(settings.identity, Path::new("/work/i"));
    }

    #[test]
    fn every_mistake_names_file_line_and_column() {
        for (text, expected) in [
            ("dta = \"x\"", "dynamo.toml:1:1: there is no setting `dta`"),
            ("\n[limits]\n  sibling_max = 3", "dynamo.toml:3:3: there is no setting `limits.sib"),
            ("[timing]\nhop_timeout = 5", "dynamo.toml:2:15: timing.hop_timeout: expected a str"),
            ("[http]\ninsecure = \"true\"", "dynamo.toml:2:12: http.insecure: expected `true`"),
            ("[limits]\nvalue_bytes_max = \"17MiB\"", "dynamo.toml:2:19: limits.value_bytes_max"),
            ("\ndata =\u{a0}'x'", "the invisible character U+00A0"),
            ("data = “x”", "the typographic quote “"),
            ("```toml\n", "a Markdown fence"),
            ("data = [", "dynamo.toml:1:"),
            ("[nothing]\n", "dynamo.toml:1:2: there is no setting `nothing`"),
            ("[[http.tokens]]\nprincipal = \"a\"", "dynamo.toml:1:1: http.tokens: `token` is"),
            ("[[http.tokens]]\ntoken = \"short\"\nprincipal = \"a\"", "at least 16 characters"),
            ("[[http.tokens]]\nbuckets = 'a'", "dynamo.toml:2:11: http.tokens.buckets: expected a"),
            ("[[http.tokens]]\nbuckets = []", "dynamo.toml:2:11: http.tokens.buckets: name some"),
            ("[http.tls]\n", "http.tls: expected a table with `certificate` and `key`"),
            ("[[http.tokens]]\ntokn = \"x\"", "dynamo.toml:2:1: there is no setting `http.tokens"),
        ] {
            let refused = load_text(text, &[], &[]).unwrap_err().to_string();
            assert!(refused.contains(expected), "{text:?}: {refused}");
        }
        let refused = unknown_variables(["DYNAMO_DTA".to_owned()])[0].to_string();
        assert!(refused.contains("environment variable DYNAMO_DTA"), "{refused}");
        let refused = load_text("", &[], &["http.port=3"]).unwrap_err().to_string();
        assert!(refused.contains("argument --set: there is no setting `http.port`"), "{refused}");
    }

    #[test]
    fn a_token_file_is_read_however_it_was_saved_or_refused_with_the_cause() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let entry = format!(
            "[[http.tokens]]\nprincipal = 'a'\npermissions = ['read']\ntoken_file = '{}'",
            file.path().display()
        );
        let read = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).unwrap();
            load_text(&entry, &[], &[]).map(|settings| settings.http.credentials)
        };
        let marked = "\u{feff}0123456789abcdef\r\n";
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [marked.as_bytes(), &utf16] {
            assert_eq!(read(saved).unwrap(), read(b"0123456789abcdef").unwrap());
        }
        let refused = read(b"0123456789abcdef\n0123\n").unwrap_err().to_string();
        assert!(refused.contains("several lines") && !refused.contains("abcdef"), "{refused}");
    }

    #[test]
    fn a_misspelt_or_misplaced_key_gets_the_nearest_name() {
        for (key, expected) in [
            ("limits.value_byte_max", Some("limits.value_bytes_max")),
            ("limits.siblng_max", Some("limits.siblings_max")),
            ("http.adress", Some("http.address")),
            ("http.token", Some("http.tokens")),
            ("limit", Some("limits")),
            ("limits.cache_bytes", Some("storage.cache_bytes")),
            ("advertise.seeds", Some("seeds")),
            ("DYNAMO_LOG_FILTR", Some("log.filter")),
            ("DYNAMO_SERVICE_HOST", None),
            ("colour", None),
        ] {
            let found = unknown(Origin::Argument, key);
            assert!(found.to_string().ends_with(&format!("`{key}`{}", hint(&expected))), "{found}");
        }
    }

    #[test]
    fn other_spellings_give_the_same_value_and_ambiguous_ones_are_refused() {
        let size = |text| load_text(&format!("storage.cache_bytes = {text}"), &[], &[]);
        for text in ["1_048_576", "+1048576", "0x10_0000", "'1 mib'", "'1024Ki'", "' 1048576B '"] {
            assert_eq!(size(text).unwrap().cache_bytes, 1 << 20, "{text}");
        }
        for text in ["'2MB'", "'1.024MiB'", "'1,024MiB'", "2e6"] {
            assert!(size(text).unwrap_err().to_string().contains("a whole number"), "{text}");
        }
        for text in ["1.5s", "1s 500ms", "1500 ms\r"] {
            let settings = load_text("", &[("DYNAMO_TIMING_HOP_TIMEOUT", text)], &[]).unwrap();
            assert_eq!(settings.timing.hop_timeout.as_millis(), 1500, "{text}");
        }
        for text in ["seeds = ['a:1', '[::1]:2']", "seeds = 'a:1, [::1]:2'"] {
            assert_eq!(load_text(text, &[], &[]).unwrap().seeds, ["a:1", "[::1]:2"]);
        }
    }

    #[test]
    fn input_past_a_limit_is_refused() {
        for (text, expected) in [
            (format!("data = {}", "[".repeat(10_000)), "dynamo.toml:1:"),
            (format!("{}b = 1", "a.".repeat(10_000)), "dynamo.toml:1:"),
            (format!("join.weight = {}", "9".repeat(100)), "a smaller number"),
            (format!("seeds = [{}]", "'a:1',".repeat(65)), "more than 64"),
            ("#".repeat(dynamo_text::FILE_BYTES_MAX + 1), "larger than 1 MiB"),
        ] {
            let refused = anyhow::Error::from(load_text(&text, &[], &[]).unwrap_err());
            assert!(format!("{refused:#}").contains(expected), "{refused:#}");
        }
    }

    #[test]
    fn tokens_come_from_the_file_or_a_file_beside_it() {
        let text = "[[http.tokens]]\nprincipal = \"shop\"\ntoken_file = \"token\"\n\
                    permissions = [\"read\", \"write\"]\n";
        let settings = load_text(text, &[], &[]).unwrap();
        let shop = Credential::new(
            "shop".into(),
            b"0123456789abcdef",
            [Permission::Read, Permission::Write].into(),
        );
        assert_eq!(settings.http.credentials, [shop]);
    }
}
