//! Writes XML as ejabberd does, so that all sources give the text that its SQL tables hold.

use crate::term::{Term, expected};

/// XML text under construction.
#[derive(Default)]
pub(crate) struct XmlWriter(pub(crate) String);

impl XmlWriter {
    pub(crate) fn open(&mut self, name: &str) -> Result<(), String> {
        self.0.extend(["<", checked(name)?]);
        Ok(())
    }

    pub(crate) fn attribute(&mut self, name: &str, value: &str) -> Result<(), String> {
        self.0.extend([" ", checked(name)?, "='"]);
        self.text(value);
        self.0.push('\'');
        Ok(())
    }

    pub(crate) fn end_attributes(&mut self) {
        self.0.push('>');
    }

    pub(crate) fn close(&mut self, name: &str) {
        self.0.extend(["</", name, ">"]);
    }

    pub(crate) fn text(&mut self, text: &str) {
        for character in text.chars() {
            match character {
                '&' => self.0.push_str("&amp;"),
                '<' => self.0.push_str("&lt;"),
                '>' => self.0.push_str("&gt;"),
                '\'' => self.0.push_str("&apos;"),
                other => self.0.push(other),
            }
        }
    }

    /// Writes an `#xmlel{}`, with those attributes of `defaults` that it lacks.
    pub(crate) fn element(
        &mut self,
        term: &Term<'_>,
        defaults: &[(&str, &str)],
    ) -> Result<(), String> {
        let [Term::Atom("xmlel"), name, attributes, children] = term.elements() else {
            return Err(expected("an XML element"));
        };
        self.open(name.text()?)?;
        let mut missing = defaults.to_vec();
        for attribute in attributes.list()? {
            let [name, value] = attribute.tuple()?;
            let name = name.text()?;
            missing.retain(|it| it.0 != name);
            self.attribute(name, value.text()?)?;
        }
        for (name, value) in missing {
            self.attribute(name, value)?;
        }
        self.end_attributes();
        for child in children.list()? {
            match child.elements() {
                [Term::Atom("xmlcdata"), text] => self.text(text.text()?),
                _ => self.element(child, &[])?,
            }
        }
        self.close(name.text()?);
        Ok(())
    }
}

impl Term<'_> {
    pub(crate) fn xml(&self) -> Result<String, String> {
        let mut xml = XmlWriter::default();
        xml.element(self, &[])?;
        Ok(xml.0)
    }
}

fn checked(name: &str) -> Result<&str, String> {
    let is_valid = name
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || !it.is_ascii() || b"-_.:".contains(&it));
    is_valid
        .then_some(name)
        .ok_or_else(|| "an XML name is invalid".to_owned())
}
