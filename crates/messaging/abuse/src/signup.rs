//! The settings for new accounts.

use crate::InvalidSetting;

settings! {
    /// Rules for the accounts that users register themselves.
    SignupConfig => SignupRules {
        /// The `https://` address of your sign-up page. Clients are sent there, unless they have an invitation.
        url: String = String::new(), public String::new();
        /// A regular expression that the whole username must match.
        name_pattern: String = String::new(), public String::new();
        /// Maximum characters in a username. 0 is no limit. Public: 64.
        max_name_length: u32 = 0, public 64;
        /// Whether to refuse a username that mixes scripts, or looks like a reserved or taken one. Public: `true`.
        refuse_lookalikes: bool = false, public true;
        /// Minimum characters in a password. Public: 8.
        min_password_length: u32 = 0, public 8;
        /// Whether `features.registration.accounts_per_address` counts across nodes and includes invited accounts. Public: `true`.
        shared_limit: bool = false, public true;
        /// Addresses that get a message for each new account.
        notify: Vec<String> = Vec::new(), public Vec::new();
        /// Days to keep the IP address from which an account was registered. 0 keeps none. Public: 30.
        address_days: u32 = 0, public 30;
    }
}

impl SignupConfig {
    pub(crate) fn validate(&self) -> Result<(), InvalidSetting> {
        InvalidSetting::unless_addresses("signup.notify", self.notify.as_deref())
    }
}
