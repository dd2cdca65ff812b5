//! Text that passes between people and the programs.
//!
//! Editors and shells save the same text in many ways: Notepad may add a byte order mark, and
//! PowerShell's `>` writes UTF-16. Every file that a person may have saved passes [`Decoder`], so
//! that parsers see only UTF-8 with `\n`.
//!
//! ```
//! assert_eq!(dynamo_text::decode(b"\xff\xfeo\0k\0\r\0\n\0")?, "ok\n");
//! # Ok::<(), std::io::Error>(())
//! ```

mod decoder;
mod pasted;
mod paths;
mod pem;
mod shell;
mod shortened;
mod whole;

pub use decoder::Decoder;
pub use pasted::pasting_mistake;
pub use paths::{local_path, local_path_or_stream};
pub use pem::read_pem;
pub use shell::shell_word;
pub use shortened::{PRINTED_ERROR_BYTES_MAX, shortened};
pub use whole::{FILE_BYTES_MAX, decode, read};
