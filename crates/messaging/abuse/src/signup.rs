//! The settings for new accounts, and their rules for names and passwords.

use regex_lite::Regex;

use crate::InvalidSetting;

settings! {
    /// Rules for the accounts that users register themselves.
    SignupConfig => SignupRules {
        /// The `https://` address of your sign-up page. Clients without an invitation are sent there, and cannot register
        /// in-band.
        url: String = String::new(), public String::new();
        /// A regular expression that the whole username must match, in lower case. `\w` and `\d` match only ASCII.
        name_pattern: String = String::new(), public String::new();
        /// The advice that a user gets if the name does not match `name_pattern`. By default, the pattern is shown.
        name_hint: String = String::new(), public String::new();
        /// Maximum characters in a username. 0 is no limit. By default 64.
        max_name_length: u32 = 64, public 64;
        /// Whether to refuse a username that mixes scripts, or looks like a reserved or taken one. By default `true`.
        refuse_lookalikes: bool = true, public true;
        /// Minimum characters in a password that a user chooses. Above 0, it must also differ from the username. Public: 8.
        min_password_length: u32 = 0, public 8;
        /// Whether `features.registration.accounts_per_address` includes the accounts that users invite, and counts
        /// across nodes even above 1,000. Public: `true`.
        shared_limit: bool = false, public true;
        /// Whether users' invitations have a page on the HTTP listener. Public: `true`.
        invitation_page: bool = false, public true;
        /// Bare JIDs that get a message about each new account.
        notify: Vec<String> = Vec::new(), public Vec::new();
        /// Days to keep the IP address from which an account was registered. 0 keeps none. Public: 30.
        address_days: u32 = 0, public 30;
    }
}

/// The rule that a name or password breaks. Its text tells the user what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BrokenSignupRule {
    /// The name has more than this many characters.
    #[error("Choose a username with at most {0} characters.")]
    LongName(u32),
    /// The name does not match the pattern. Has the advice for the user.
    #[error("{0}")]
    NamePattern(String),
    /// The name has letters of several scripts.
    #[error("Choose a username whose letters are all from one alphabet.")]
    MixedScripts,
    /// The name can be mistaken for a reserved or taken one.
    #[error("This username looks like one that is taken or reserved. Choose another.")]
    Lookalike,
    /// The password has fewer than this many characters.
    #[error("Choose a password with at least {0} characters.")]
    ShortPassword(u32),
    /// The password is the username.
    #[error("Choose a password that differs from your username.")]
    PasswordIsName,
}

impl SignupConfig {
    pub(crate) fn validate(&self) -> Result<(), InvalidSetting> {
        // Conversations opens no other scheme.
        let is_page = |url: &str| {
            let rest = url.strip_prefix("https://").unwrap_or_default();
            rest.starts_with(|it| it != '/')
                && !rest.contains(|it: char| it.is_whitespace() || it.is_control())
        };
        if (self.url.as_deref()).is_some_and(|it| !it.is_empty() && !is_page(it)) {
            let text = "must be an https:// URL, such as https://example.org/join";
            return Err(InvalidSetting::new("signup.url", text));
        }
        if let Some(Err(error)) = self.name_pattern.as_deref().map(whole_name) {
            let text = format!("is not a regular expression: {error}");
            return Err(InvalidSetting::new("signup.name_pattern", text));
        }
        let length = self.min_password_length;
        InvalidSetting::unless_at_most("signup.min_password_length", length, 128)?;
        InvalidSetting::unless_addresses("signup.notify", self.notify.as_deref())
    }
}

impl SignupRules {
    /// Checks the length and the pattern of a normalised username.
    pub fn check_name(&self, name: &str) -> Result<(), BrokenSignupRule> {
        let (max, pattern) = (self.max_name_length, &self.name_pattern);
        if max > 0 && name.chars().count() > max as usize {
            return Err(BrokenSignupRule::LongName(max));
        }
        if pattern.is_empty() || whole_name(pattern).is_ok_and(|it| it.is_match(name)) {
            return Ok(());
        }
        Err(BrokenSignupRule::NamePattern(match &*self.name_hint {
            "" => format!("Choose a username that matches the pattern {pattern}"),
            hint => hint.to_owned(),
        }))
    }

    /// Checks the password that the user with this normalised name has chosen.
    pub fn check_password(&self, name: &str, password: &str) -> Result<(), BrokenSignupRule> {
        match self.min_password_length {
            0 => Ok(()),
            min if password.chars().count() < min as usize => {
                Err(BrokenSignupRule::ShortPassword(min))
            }
            _ if password.to_lowercase() == name => Err(BrokenSignupRule::PasswordIsName),
            _ => Ok(()),
        }
    }
}

fn whole_name(pattern: &str) -> Result<Regex, regex_lite::Error> {
    // A pattern such as `a)|(b` would be valid in the group, and escape from the anchors.
    Regex::new(pattern)?;
    Regex::new(&format!("^(?:{pattern})$"))
}
