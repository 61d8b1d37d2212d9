//! Evaluates ejabberd's access rules for whole groups of users.

use crate::host::Host;
use crate::tree::Entry;

/// How much of a group a rule matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Coverage {
    Nobody,
    /// A part, or unknown.
    Partial,
    Everybody,
}

/// The users for whom a rule is evaluated.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Group<'a> {
    Anybody,
    /// All accounts of a local host.
    Host(&'a str),
    /// One local account, as a bare JID.
    Account(&'a str),
    /// A remote domain. A `*` stands for labels that no rule names.
    Remote(&'a str),
}

/// An access rule or a shaper rule, with its ACLs resolved. The first clause that matches decides.
pub(crate) struct Rule<'a>(Vec<Clause<'a>>);

struct Clause<'a> {
    /// `allow`, `deny` or a number.
    result: &'a str,
    /// The clause matches if each ACL has a matching test.
    acls: Vec<Vec<Test<'a>>>,
}

struct Test<'a> {
    kind: &'a str,
    value: String,
}

impl<'a> Rule<'a> {
    /// The access rule that `option` names or spells out, or else the one named `default`.
    pub(crate) fn access(host: &Host<'a>, option: Entry<'a>, default: &'a str) -> Self {
        // `access` is the section's name before ejabberd 16.06.
        Self::resolve(host, &["access_rules", "access"], option, default)
    }

    /// Like [`Self::access`], for a rule that gives numbers.
    pub(crate) fn shaper(host: &Host<'a>, option: Entry<'a>, default: &'a str) -> Self {
        Self::resolve(host, &["shaper_rules"], option, default)
    }

    fn resolve(host: &Host<'a>, sections: &[&str], option: Entry<'a>, default: &'a str) -> Self {
        let name = if option.accept().exists() {
            option.text()
        } else {
            Some(default)
        };
        let clauses = match name {
            Some("all") => vec![("allow", Entry::default())],
            Some(name) if name.parse::<u64>().is_err() => {
                let definitions = sections.iter().flat_map(|it| host.definitions(it));
                definitions
                    .filter(|it| it.0 == name)
                    .last()
                    .map(|it| it.1.pairs())
                    .unwrap_or_default()
            }
            _ => option.pairs(),
        };
        let clause = |(result, acls): (&'a str, Entry<'a>)| {
            let mut resolved: Vec<_> = acls
                .pairs()
                .into_iter()
                .map(|(kind, value)| acl(host, kind, value))
                .collect();
            if acls.exists() && resolved.is_empty() {
                resolved.push(Vec::new());
            }
            Clause {
                result,
                acls: resolved,
            }
        };
        Self(clauses.into_iter().map(clause).collect())
    }

    /// The results that members of `group` can get.
    fn results(&self, group: Group<'_>) -> Vec<&'a str> {
        let mut results = Vec::new();
        for clause in &self.0 {
            let coverage = clause.coverage(group);
            if coverage != Coverage::Nobody {
                results.push(clause.result);
            }
            if coverage == Coverage::Everybody {
                return results;
            }
        }
        results.push("deny");
        results
    }

    /// How much of `group` is allowed.
    pub(crate) fn coverage(&self, group: Group<'_>) -> Coverage {
        let results = self.results(group);
        match results.iter().filter(|it| **it == "allow").count() {
            0 => Coverage::Nobody,
            count if count == results.len() => Coverage::Everybody,
            _ => Coverage::Partial,
        }
    }

    /// Whether all of `group` is certainly allowed.
    pub(crate) fn allows(&self, group: Group<'_>) -> bool {
        self.coverage(group) == Coverage::Everybody
    }

    /// The highest number that a member of `group` gets, unless one gets no number.
    pub(crate) fn highest(&self, group: Group<'_>) -> Option<i64> {
        let mut numbers = self
            .results(group)
            .into_iter()
            .map(|it| it.parse::<u32>().ok());
        numbers.try_fold(1, |highest: i64, it| Some(highest.max(it?.into())))
    }

    /// A pattern for the names that the rule allows at a host, if it only denies short names or allows one pattern.
    pub(crate) fn name_pattern(&self, host: &str) -> Option<String> {
        let mut denied_length = 0;
        for clause in &self.0 {
            let coverage = clause.coverage(Group::Host(host));
            match (clause.result, coverage, &*clause.acls) {
                (_, Coverage::Nobody, _) => {}
                ("deny", Coverage::Partial, [tests]) => {
                    for test in tests {
                        denied_length = denied_length.max(test.short_name_length()?);
                    }
                }
                ("allow", Coverage::Everybody, _) if denied_length > 0 => {
                    return Some(format!(".{{{},}}", denied_length + 1));
                }
                ("allow", Coverage::Partial, [tests]) if denied_length == 0 && tests.len() == 1 => {
                    return tests.first()?.name_pattern();
                }
                _ => return None,
            }
        }
        None
    }

    /// The values of all tests of this kind, such as `server`.
    pub(crate) fn values(&self, kind: &str) -> impl Iterator<Item = &str> {
        let tests = self.0.iter().flat_map(|it| &it.acls).flatten();
        tests.filter(move |it| it.kind == kind).map(|it| &*it.value)
    }
}

/// Resolves `NAME`, `acl: NAME` or `KIND: VALUE`.
fn acl<'a>(host: &Host<'a>, kind: &'a str, value: Entry<'a>) -> Vec<Test<'a>> {
    let name = match (kind, value.text()) {
        ("acl", Some(name)) => name,
        _ if value.exists() => return tests(host, kind, value),
        _ => kind,
    };
    if name == "all" {
        return vec![Test {
            kind: name,
            value: String::new(),
        }];
    }
    let definitions = host.definitions("acl").filter(|it| it.0 == name);
    definitions
        .flat_map(|it| it.1.pairs())
        .flat_map(|(kind, values)| tests(host, kind, values))
        .collect()
}

fn tests<'a>(host: &Host<'a>, kind: &'a str, values: Entry<'a>) -> Vec<Test<'a>> {
    if !values.exists() {
        return vec![Test {
            kind,
            value: String::new(),
        }];
    }
    let test = |(value, server): (&str, Entry<'_>)| {
        let value = server
            .text()
            .map_or_else(|| value.to_owned(), |server| format!("{value}@{server}"));
        Test {
            kind,
            value: host.expand(&value).to_lowercase(),
        }
    };
    values.pairs().into_iter().map(test).collect()
}

impl Clause<'_> {
    fn coverage(&self, group: Group<'_>) -> Coverage {
        let widest = |acl: &Vec<Test<'_>>| acl.iter().map(|it| it.coverage(group)).max();
        let acls = self.acls.iter().map(widest);
        let acls = acls.map(|it| it.unwrap_or(Coverage::Nobody));
        acls.min().unwrap_or(Coverage::Everybody)
    }
}

impl Test<'_> {
    /// The longest name that matches, if the test is about nothing but the length.
    fn short_name_length(&self) -> Option<usize> {
        let only = |allowed: &str, text: &str| text.chars().all(|it| allowed.contains(it));
        match self.kind {
            "user_glob" => only("?", &self.value).then_some(self.value.len()),
            "user_regexp" => {
                let inner = self.value.strip_prefix('^')?.strip_suffix('$')?;
                match inner.strip_prefix(".{").and_then(|it| it.strip_suffix('}')) {
                    Some(range) => range
                        .rsplit(',')
                        .next()?
                        .parse::<u8>()
                        .ok()
                        .map(usize::from),
                    None => only(".?", inner).then(|| inner.matches('.').count()),
                }
            }
            _ => None,
        }
    }

    /// The test as a pattern for whole names, unless it has syntax that Rookery might read differently.
    fn name_pattern(&self) -> Option<String> {
        let text = &self.value;
        let has_special = ["\\", "(?", "[:", "@"].map(|it| text.replace("\\.", "").contains(it));
        (self.kind == "user_regexp" && !has_special.contains(&true))
            .then(|| format!(".*(?:{text}).*"))
    }

    fn coverage(&self, group: Group<'_>) -> Coverage {
        match self.matches(group) {
            Some(true) => Coverage::Everybody,
            Some(false) => Coverage::Nobody,
            None => Coverage::Partial,
        }
    }

    /// `None` if the answer is unknown, or differs within the group.
    fn matches(&self, group: Group<'_>) -> Option<bool> {
        let (user, domain) = match group {
            _ if matches!(self.kind, "all" | "none") => return Some(self.kind == "all"),
            Group::Anybody => return None,
            Group::Host(domain) | Group::Remote(domain) => (None, domain),
            Group::Account(jid) => jid
                .split_once('@')
                .map(|(user, domain)| (Some(user), domain))?,
        };
        let (name, is_at_domain) = match self.value.split_once('@') {
            Some((name, server)) => (name, server == domain),
            None => (&*self.value, !matches!(group, Group::Remote(_))),
        };
        let is_literal = |text: &&str| !text.contains(['*', '?', '[']);
        match (self.kind, name) {
            // Debian's package writes an empty name if it is given no administrator.
            ("user", "") => Some(false),
            ("user" | "user_regexp" | "user_glob", _) if !is_at_domain => Some(false),
            ("user_regexp" | "server_regexp", "" | ".*") | ("user_glob" | "server_glob", "*") => {
                Some(true)
            }
            ("user", _) => Some(user? == name),
            ("server" | "server_glob", _) if is_literal(&name) => Some(name == domain),
            ("server_glob", _) => {
                let parent = name.strip_prefix("*.").filter(is_literal)?;
                Some(
                    domain
                        .strip_suffix(parent)
                        .is_some_and(|it| it.ends_with('.')),
                )
            }
            _ => None,
        }
    }
}
