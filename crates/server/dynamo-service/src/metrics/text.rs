//! Writes the Prometheus text format, version 0.0.4.

use std::fmt::{Display, Write as _};

const WRITTEN: &str = "writing to a string does not fail";

/// A page under construction.
#[derive(Debug, Default)]
pub struct TextFormat {
    text: String,
}

impl TextFormat {
    /// Writes the lines that stand before the samples of a metric.
    pub fn head(&mut self, name: &str, kind: &str, help: &str) {
        writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}").expect(WRITTEN);
    }

    /// Writes one line with a value.
    pub fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.text.push_str(name);
        for (place, (label, text)) in labels.iter().enumerate() {
            let open = if place == 0 { '{' } else { ',' };
            write!(self.text, "{open}{label}=\"").expect(WRITTEN);
            self.label_value(text);
            self.text.push('"');
        }
        let close = if labels.is_empty() { "" } else { "}" };
        writeln!(self.text, "{close} {value}").expect(WRITTEN);
    }

    /// Escapes the value of a label. Operators choose the names of members, which may be any
    /// printable text.
    fn label_value(&mut self, text: &str) {
        for character in text.chars() {
            match character {
                '\\' | '"' => self.text.extend(['\\', character]),
                '\n' => self.text.push_str("\\n"),
                _ => self.text.push(character),
            }
        }
    }

    /// Writes a counter without labels. Its name gets the suffix `_total`.
    pub fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        let name = format!("{name}_total");
        self.head(&name, "counter", help);
        self.sample(&name, &[], value);
    }

    /// Writes a gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, "gauge", help);
        self.sample(name, &[], value);
    }

    /// Writes a metric with one label: a sample for each of the label's values.
    pub fn family(
        &mut self,
        name: &str,
        kind: &str,
        help: &str,
        label: &str,
        samples: impl IntoIterator<Item = (impl AsRef<str>, impl Display)>,
    ) {
        self.head(name, kind, help);
        for (text, value) in samples {
            self.sample(name, &[(label, text.as_ref())], value);
        }
    }

    /// The finished page.
    pub fn into_text(self) -> String {
        self.text
    }
}
