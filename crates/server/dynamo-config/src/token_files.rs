//! Reads and checks the tokens that an operator configures.

use std::path::Path;

use crate::access::check_token;

/// Shorter tokens could be guessed.
const TOKEN_BYTES_MIN: usize = 16;

/// Reads the file that a `token_file` names.
///
/// # Errors
/// The reason why the file holds no usable token.
pub fn read_token(path: &Path) -> Result<String, String> {
    let name = path.display();
    let text = dynamo_text::read(path).map_err(|error| format!("cannot read {name}: {error}"))?;
    check_configured_token(text.trim()).map_err(|reason| format!("{name}: {reason}"))?;
    Ok(text.trim().to_owned())
}

pub(crate) fn check_configured_token(token: &str) -> Result<(), String> {
    if token.len() < TOKEN_BYTES_MIN {
        return Err(format!("a token needs at least {TOKEN_BYTES_MIN} characters"));
    }
    Ok(check_token(token)?)
}
