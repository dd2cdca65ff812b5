//! Explains syntax errors in text that was pasted from a web page, a chat or a word processor.

/// The likely cause of a syntax error in this line, with its remedy. Parsers describe such a line
/// badly, and it looks right on the screen.
#[must_use]
pub fn pasting_mistake(line: &str) -> Option<String> {
    if line.trim_start().starts_with("```") {
        return Some("the line is a Markdown fence; remove it".to_owned());
    }
    line.chars().find_map(|c| {
        let is_space = c.is_whitespace() && !c.is_ascii();
        if is_space || matches!(c, '\u{200b}'..='\u{200f}' | '\u{feff}') {
            Some(format!("the line has the invisible character U+{:04X}; retype it", u32::from(c)))
        } else if matches!(c, '\u{2018}'..='\u{201f}') {
            Some(format!("the line has the typographic quote {c}; use a plain one"))
        } else {
            None
        }
    })
}
