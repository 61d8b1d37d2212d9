//! The options that apply to one virtual host.

use std::collections::HashSet;

use crate::tree::Entry;

/// A virtual host. Its `host_config` replaces global options, and its `append_host_config` extends them.
pub(crate) struct Host<'a> {
    pub(crate) name: String,
    global: Entry<'a>,
    own: Entry<'a>,
    appended: Entry<'a>,
}

impl<'a> Host<'a> {
    pub(crate) fn all(root: Entry<'a>) -> Vec<Self> {
        let mut seen = HashSet::new();
        let names = root
            .get("hosts")
            .texts()
            .into_iter()
            .filter(|it| seen.insert(it.to_lowercase()));
        names
            .map(|name| {
                let section = |key| {
                    root.get(key)
                        .get(name)
                        .or(root.get(key).get(&name.to_lowercase()))
                };
                Self {
                    name: name.to_lowercase(),
                    global: root,
                    own: section("host_config"),
                    appended: section("append_host_config"),
                }
            })
            .collect()
    }

    /// The two parts of an option that is a list or a map.
    pub(crate) fn parts(&self, key: &str) -> [Entry<'a>; 2] {
        [
            self.own.get(key).or(self.global.get(key)),
            self.appended.get(key),
        ]
    }

    pub(crate) fn get(&self, key: &str) -> Entry<'a> {
        let [base, appended] = self.parts(key);
        if base.exists() {
            appended.note("cannot be appended; merge it by hand");
        }
        base.or(appended)
    }

    /// The items of a list option.
    pub(crate) fn texts(&self, key: &str) -> Vec<&'a str> {
        self.parts(key).into_iter().flat_map(Entry::texts).collect()
    }

    pub(crate) fn module(&self, name: &str) -> Entry<'a> {
        let [base, appended] = self.parts("modules");
        appended.get(name).or(base.get(name))
    }

    /// The definitions in `acl`, `access_rules` or `shaper_rules`. They are reported where they are used.
    pub(crate) fn definitions(&self, section: &str) -> impl Iterator<Item = (&'a str, Entry<'a>)> {
        self.parts(section)
            .into_iter()
            .flat_map(|it| it.accept().pairs())
    }

    /// Fills in the host's name.
    pub(crate) fn expand(&self, text: &str) -> String {
        text.replace("@HOST@", &self.name)
            .replace("@HOST_URL_ENCODE@", &self.name)
    }
}
