//! The text of a setting, and how to parse it.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dynamo_ring::Zone;

use super::{ListenAddress, LogFormat};
use crate::access::{Credential, Permission};
use crate::addresses::check_announced;
use crate::token_files::{check_configured_token, read_token};

/// The longest name or address of a member, in bytes.
const TEXT_BYTES_MAX: usize = 260;

/// The longest list of addresses. Each is watched by a task, and one that answers is enough.
const ADDRESSES_MAX: usize = 64;

/// The text of a setting, and the directory at which its relative paths start.
#[derive(Debug, Clone, Copy)]
pub struct Given<'a> {
    /// As written in the file, the environment or the argument.
    pub text: &'a str,
    /// The directory at which relative paths start.
    pub base: &'a Path,
}

/// The principal is the user that Redis clients name by default.
fn with_all_permissions(token: &str) -> Credential {
    Credential::new("default".to_owned(), token.as_bytes(), Permission::ALL.into())
}

impl Given<'_> {
    pub(super) fn path(&self) -> Result<PathBuf, String> {
        if self.text.is_empty() {
            return Err("a path is needed".to_owned());
        }
        Ok(self.base.join(self.text))
    }

    pub(super) fn path_or_none(&self) -> PathBuf {
        if self.text.is_empty() { PathBuf::new() } else { self.base.join(self.text) }
    }

    /// A token with all permissions, or `None` for an empty text.
    pub(super) fn token_or_none(&self) -> Result<Option<Credential>, String> {
        let checked =
            || check_configured_token(self.text).map(|()| with_all_permissions(self.text));
        (!self.text.is_empty()).then(checked).transpose()
    }

    pub(super) fn token_file_or_none(&self) -> Result<Option<(PathBuf, Credential)>, String> {
        let path = self.path_or_none();
        let read = || read_token(&path).map(|token| (path.clone(), with_all_permissions(&token)));
        (!self.text.is_empty()).then(read).transpose()
    }

    pub(super) fn address(&self) -> Result<ListenAddress, String> {
        if self.text == "genesis" {
            return Ok(ListenAddress::FromGenesis);
        }
        let explicit: Result<SocketAddr, _> = self.text.parse();
        explicit.map(ListenAddress::Explicit).map_err(|_| {
            format!("`{}` is neither `genesis` nor an address like 127.0.0.1:8101", self.text)
        })
    }

    /// An address with its port, or `None` for an empty text.
    pub(super) fn address_or_none(&self) -> Result<Option<SocketAddr>, String> {
        let refused = |_| format!("`{}` is not an address like 127.0.0.1:6379", self.text);
        (!self.text.is_empty()).then(|| self.text.parse().map_err(refused)).transpose()
    }

    /// A member's name, or `None` for an empty text.
    pub(super) fn name_or_none(&self) -> Result<Option<String>, String> {
        if self.text.len() > TEXT_BYTES_MAX || self.text.chars().any(char::is_control) {
            return Err(format!("a name has at most {TEXT_BYTES_MAX} printable bytes"));
        }
        Ok((!self.text.is_empty()).then(|| self.text.to_owned()))
    }

    /// A failure zone, or `None` for an empty text.
    pub(super) fn zone_or_none(&self) -> Result<Option<Zone>, String> {
        if self.text.is_empty() {
            return Ok(None);
        }
        let zone = Zone::new(self.text);
        if zone.is_sound() {
            return Ok(Some(zone));
        }
        Err(format!("a zone has 1 to {} letters, digits, `.`, `_`, `-`", Zone::BYTES_MAX))
    }

    /// An address that other nodes can use, or `None` for an empty text. The host may be a name.
    pub(super) fn host_and_port_or_none(&self) -> Result<Option<String>, String> {
        let Some(text) = self.name_or_none()? else { return Ok(None) };
        if !is_host_and_port(&text) {
            return Err(format!("`{text}` is not host:port"));
        }
        check_announced(&text).map_err(|error| {
            format!("{error}; wildcards belong in `listen` and `http.address` only")
        })?;
        Ok(Some(text))
    }

    /// Host names, separated by commas.
    pub(super) fn hosts(&self) -> Result<Vec<String>, String> {
        let checked = |name: &str| {
            if name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)) {
                return Ok(name.to_owned());
            }
            Err(format!("`{name}` is not a host name; write it without scheme, port or wildcard"))
        };
        self.text.split(',').map(str::trim).filter(|name| !name.is_empty()).map(checked).collect()
    }

    /// Addresses separated by commas.
    pub(super) fn hosts_and_ports(&self) -> Result<Vec<String>, String> {
        let parts = self.text.split(',').map(|text| Given { text: text.trim(), ..*self });
        if parts.clone().count() > ADDRESSES_MAX {
            return Err(format!("the list has more than {ADDRESSES_MAX} addresses; keep a few"));
        }
        parts.filter_map(|part| part.host_and_port_or_none().transpose()).collect()
    }

    /// Whether the text is `auto` rather than `fixed`.
    pub(super) fn is_auto(&self) -> Result<bool, String> {
        match self.text.to_ascii_lowercase().as_str() {
            "auto" => Ok(true),
            "fixed" => Ok(false),
            _ => Err(format!("`{}` is neither `fixed` nor `auto`", self.text)),
        }
    }

    /// A number of bytes, or `None` for `unlimited`.
    pub(super) fn bytes_or_unlimited(
        &self,
        allowed: RangeInclusive<u64>,
    ) -> Result<Option<u64>, String> {
        if self.text.eq_ignore_ascii_case("unlimited") {
            return Ok(None);
        }
        let bytes = self.bytes(allowed).map(Some);
        bytes.map_err(|reason| format!("{reason}; write `unlimited` to remove the limit"))
    }

    pub(super) fn boolean(&self) -> Result<bool, String> {
        match self.text.to_ascii_lowercase().as_str() {
            "true" => Ok(true),
            "false" => Ok(false),
            other => Err(format!("`{other}` is neither `true` nor `false`")),
        }
    }

    pub(super) fn integer(&self, allowed: RangeInclusive<u64>) -> Result<u64, String> {
        let value = self.text.replace('_', "").parse::<u64>();
        let value = value.map_err(|_| format!("`{}` is not a whole number", self.text))?;
        within(value, &allowed, |v| v.to_string())
    }

    pub(super) fn count(&self, allowed: RangeInclusive<u64>) -> Result<usize, String> {
        let value = self.integer(allowed)?;
        usize::try_from(value).map_err(|_| format!("`{value}` is too large for this machine"))
    }

    /// A number of bytes: `1048576` or `1MiB`.
    pub(super) fn bytes(&self, allowed: RangeInclusive<u64>) -> Result<u64, String> {
        let refused =
            || format!("`{}` is not a size; use a whole number of KiB, MiB, GiB or TiB", self.text);
        let digits = self.text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let unit = match self.text[digits.len()..].to_ascii_lowercase().as_str() {
            "" | "b" => 1,
            "kib" | "ki" => 1 << 10,
            "mib" | "mi" => 1 << 20,
            "gib" | "gi" => 1 << 30,
            "tib" | "ti" => 1 << 40,
            // Programs disagree on whether MB and M are decimal or binary.
            _ => return Err(refused()),
        };
        let number = digits.trim().replace('_', "").parse::<u64>().ok();
        let value = number.and_then(|number| number.checked_mul(unit));
        let value = value.ok_or_else(refused)?;
        within(value, &allowed, |v| format!("{v} bytes"))
    }

    pub(super) fn bytes_in_memory(&self, allowed: RangeInclusive<u64>) -> Result<usize, String> {
        let value = self.bytes(allowed)?;
        usize::try_from(value).map_err(|_| format!("`{value}` is too large for this machine"))
    }

    /// A duration: `2s`, `500ms`, `10min`.
    pub(super) fn duration(&self, allowed: RangeInclusive<Duration>) -> Result<Duration, String> {
        let value = humantime::parse_duration(self.text);
        let value = value.map_err(|_| format!("`{}` is not a duration like 500ms", self.text))?;
        within(value, &allowed, |v| humantime::format_duration(v).to_string())
    }

    pub(super) fn log_format(&self) -> Result<LogFormat, String> {
        match self.text.to_ascii_lowercase().as_str() {
            "text" => Ok(LogFormat::Text),
            "json" => Ok(LogFormat::Json),
            other => Err(format!("`{other}` is neither `text` nor `json`")),
        }
    }

    pub(super) fn log_filter(&self) -> Result<String, String> {
        super::parse_filter(self.text)?;
        Ok(self.text.to_owned())
    }
}

/// Whether a node may advertise this address.
pub fn is_host_and_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    text.len() <= TEXT_BYTES_MAX
        && !host.is_empty()
        && !host.contains(|c: char| c.is_control() || c == ' ' || c == '/')
        && port.parse::<u16>().is_ok_and(|port| port > 0)
}

fn within<T: PartialOrd + Copy>(
    value: T,
    allowed: &RangeInclusive<T>,
    show: impl Fn(T) -> String,
) -> Result<T, String> {
    if allowed.contains(&value) {
        return Ok(value);
    }
    let (low, high) = (show(*allowed.start()), show(*allowed.end()));
    Err(format!("{} is not from {low} to {high}", show(value)))
}
