//! Numbers the domains of the session table's accounts.

/// The XMPP domains, which account records refer to by number. None is ever removed.
#[derive(Clone, Debug, Default)]
pub(crate) struct DomainNames {
    names: Vec<Box<str>>,
    /// The numbers, in the order of their names.
    sorted: Vec<u32>,
}

impl DomainNames {
    pub(crate) fn name(&self, number: u32) -> Option<&str> {
        Some(self.names.get(usize::try_from(number).ok()?)?)
    }

    pub(crate) fn number(&self, name: &str) -> Option<u32> {
        self.sorted.get(self.search(name).ok()?).copied()
    }

    /// Adds a domain unless it is known, and returns its number.
    pub(crate) fn insert(&mut self, name: &str) -> u32 {
        if let Err(at) = self.search(name) {
            self.sorted
                .insert(at, u32::try_from(self.names.len()).unwrap_or(u32::MAX));
            self.names.push(name.into());
        }
        self.number(name).unwrap_or(u32::MAX)
    }

    fn search(&self, name: &str) -> Result<usize, usize> {
        self.sorted
            .binary_search_by_key(&Some(name), |number| self.name(*number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_keeps_its_number() {
        let mut domains = DomainNames::default();
        assert_eq!(
            ["m", "z", "a", "m", "z"].map(|name| domains.insert(name)),
            [0, 1, 2, 0, 1]
        );
        assert_eq!((domains.name(2), domains.number("b")), (Some("a"), None));
    }
}
