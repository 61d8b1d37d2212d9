//! Reads YAML files, and expands aliases, includes and macros within fixed bounds.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

use crate::tree::Node;

/// The memory for all files and all copies of values.
const MAX_BYTES: usize = 32 << 20;
const MAX_DEPTH: usize = 32;
const MAX_FILES: usize = 1000;
const TOO_DEEP: &str = "values, macros or includes are nested too deeply, or refer to themselves";

type Macros = HashMap<String, Node>;

/// Reads the configuration at `path`.
pub(crate) fn load(path: &Path) -> Result<Node, String> {
    let mut loader = Loader::default();
    let mut root = loader.file(path, 0)?;
    let directory = std::path::absolute(path).ok();
    let directory = Node {
        text: directory.and_then(|it| Some(it.parent()?.to_str()?.to_owned())),
        ..Node::default()
    };
    loader
        .expand(
            &mut root,
            &Macros::from([("CONFIG_PATH".to_owned(), directory)]),
            0,
        )
        .map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(root)
}

#[derive(Default)]
struct Loader {
    bytes: usize,
    files: usize,
}

impl Loader {
    fn charge(&mut self, bytes: usize) -> Result<(), String> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > MAX_BYTES || self.files > MAX_FILES {
            return Err(
                "the configuration is too large with its aliases, macros and includes".to_owned(),
            );
        }
        Ok(())
    }

    /// Charges for a copy of `node` at this depth.
    fn charge_copy(&mut self, node: &Node, depth: usize) -> Result<(), String> {
        if depth > MAX_DEPTH {
            return Err(TOO_DEEP.to_owned());
        }
        self.charge(
            size_of::<Node>()
                + node
                    .key
                    .iter()
                    .chain(&node.text)
                    .map(String::len)
                    .sum::<usize>(),
        )?;
        node.children
            .iter()
            .try_for_each(|it| self.charge_copy(it, depth + 1))
    }

    fn file(&mut self, path: &Path, depth: usize) -> Result<Node, String> {
        let parsed = self
            .parse(path, depth)
            .map_err(|error| format!("{}: {error}", path.display()))?;
        let (includes, mut options): (Vec<_>, Vec<_>) = parsed
            .children
            .into_iter()
            .partition(|it| it.key.as_deref() == Some("include_config_file"));
        for (name, filter) in includes.iter().flat_map(|it| it.root().pairs()) {
            let included = self.file(&path.parent().unwrap_or(path).join(name), depth + 1)?;
            let (denied, allowed) = (
                filter.get("disallow").texts(),
                filter.get("allow_only").texts(),
            );
            options.extend(included.children.into_iter().filter(|it| {
                let key = it.key.as_deref().unwrap_or_default();
                !denied.contains(&key) && (allowed.is_empty() || allowed.contains(&key))
            }));
        }
        let mut root = Node {
            children: options,
            ..Node::default()
        };
        merge_repeated(&mut root);
        Ok(root)
    }

    fn parse(&mut self, path: &Path, depth: usize) -> Result<Node, String> {
        let text =
            File::open(path).and_then(|file| io::read_to_string(file.take(MAX_BYTES as u64 + 1)));
        let text = text.map_err(|error| error.to_string())?;
        self.files += 1;
        self.charge(text.len())?;
        let mut parser = Parser::new_from_str(text.trim_start_matches('\u{feff}'));
        let mut anchors = HashMap::new();
        let root = self.value(&mut parser, &mut anchors, depth)?;
        if root.is_some() && self.value(&mut parser, &mut anchors, depth)?.is_some() {
            return Err("the file has more than one YAML document".to_owned());
        }
        Ok(root.unwrap_or_default())
    }

    /// Parses the next value. Returns `None` at the end of a list, a map or the file.
    fn value(
        &mut self,
        parser: &mut Parser<std::str::Chars<'_>>,
        anchors: &mut HashMap<usize, Node>,
        depth: usize,
    ) -> Result<Option<Node>, String> {
        let mut node = Node::default();
        self.charge_copy(&node, depth)?;
        let anchor = match parser.next_token().map_err(|error| error.to_string())?.0 {
            Event::Nothing | Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {
                return self.value(parser, anchors, depth);
            }
            Event::StreamEnd | Event::SequenceEnd | Event::MappingEnd => return Ok(None),
            Event::Alias(id) => {
                let original = anchors.get(&id).ok_or(TOO_DEEP)?;
                self.charge_copy(original, depth)?;
                return Ok(Some(original.clone()));
            }
            Event::Scalar(text, style, anchor, _) => {
                let is_null = style == TScalarStyle::Plain && matches!(&*text, "" | "~");
                node.text = (!is_null).then_some(text);
                anchor
            }
            Event::SequenceStart(anchor, _) => {
                while let Some(item) = self.value(parser, anchors, depth + 1)? {
                    node.children.push(item);
                }
                anchor
            }
            Event::MappingStart(anchor, _) => {
                while let Some(key) = self.value(parser, anchors, depth + 1)? {
                    let value = self.value(parser, anchors, depth + 1)?.unwrap_or_default();
                    node.children.push(Node {
                        key: key.text,
                        ..value
                    });
                }
                anchor
            }
        };
        if anchor != 0 {
            self.charge_copy(&node, depth)?;
            anchors.insert(anchor, node.clone());
        }
        Ok(Some(node))
    }

    /// Replaces each value that is a macro's name, and `@NAME@` within text. A host's macros override the global ones.
    fn expand(&mut self, node: &mut Node, outer: &Macros, depth: usize) -> Result<(), String> {
        let is_definition =
            |it: &mut Node| matches!(it.key.as_deref(), Some("define_macro" | "define_keyword"));
        let definitions = node
            .children
            .extract_if(.., is_definition)
            .flat_map(|it| it.children);
        let mut own: Macros = definitions
            .filter_map(|it| Some((it.key.clone()?, it)))
            .collect();
        let macros = if own.is_empty() {
            outer
        } else {
            for (name, value) in outer {
                self.charge_copy(value, 0)?;
                own.entry(name.clone()).or_insert_with(|| value.clone());
            }
            &own
        };
        if let Some(key) = &mut node.key
            && let Some(text) = macros.get(key).and_then(|it| it.text.as_ref())
        {
            self.charge(text.len())?;
            key.clone_from(text);
        }
        let Some(text) = &node.text else {
            return node
                .children
                .iter_mut()
                .try_for_each(|it| self.expand(it, macros, depth + 1));
        };
        if let Some(value) = macros.get(text) {
            *node = Node {
                key: node.key.take(),
                ..value.clone()
            };
        } else if let Some(text) = replace_keyword(text, macros) {
            node.text = Some(text);
        } else {
            return Ok(());
        }
        self.charge_copy(node, depth)?;
        self.expand(node, macros, depth + 1)
    }
}

/// Replaces the first `@NAME@` that names a macro. `@HOST@` stays, because it differs between hosts.
fn replace_keyword(text: &str, macros: &Macros) -> Option<String> {
    let mut names = text
        .rsplit_once('@')?
        .0
        .split('@')
        .skip(1)
        .filter(|it| *it != "HOST");
    names.find_map(|name| {
        Some(text.replacen(&format!("@{name}@"), macros.get(name)?.text.as_ref()?, 1))
    })
}

/// Joins the lists and maps of options that appear twice. Of two scalars, the later one stays.
fn merge_repeated(node: &mut Node) {
    let mut positions = HashMap::new();
    for mut child in std::mem::take(&mut node.children) {
        let position = *positions
            .entry(child.key.clone())
            .or_insert(node.children.len());
        match node.children.get_mut(position) {
            Some(first) if first.text.is_none() && child.text.is_none() => {
                first.children.append(&mut child.children);
            }
            Some(first) => *first = child,
            None => node.children.push(child),
        }
    }
    for child in &mut node.children {
        if matches!(
            child.key.as_deref(),
            Some("host_config" | "append_host_config")
        ) {
            merge_repeated(child);
            child.children.iter_mut().for_each(merge_repeated);
        }
    }
}
