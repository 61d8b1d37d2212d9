//! The settings for stored reports.

use crate::InvalidSetting;

settings! {
    /// The reports that `rookery abuse` and the console show.
    DeskConfig => DeskRules {
        /// Days to keep a report and its copy of the reported message. 0 keeps none. Public: 30.
        report_days: u32 = 0, public 30;
    }
}

impl DeskConfig {
    pub(crate) fn validate(&self) -> Result<(), InvalidSetting> {
        InvalidSetting::unless_at_most("desk.report_days", self.report_days, 3650)
    }
}
