//! Labels as enums: closed sets of values that are known at compile time.

/// A label with a closed set of values; implemented by [`label!`](crate::label).
pub trait MetricLabel: Copy + std::fmt::Debug + Send + Sync + 'static {
    /// The label's name, such as `reason`.
    const NAME: &'static str;
    /// All values, in the order of [`MetricLabel::index`].
    const VALUES: &'static [Self];

    /// The label value as it appears in the Prometheus output.
    fn value(self) -> &'static str;

    /// The position of this value in [`MetricLabel::VALUES`].
    fn index(self) -> usize;
}

/// The labels of a metric family. For a tuple of labels, every combination of values gets a series.
/// A custom type can list only the valid combinations.
pub trait MetricLabelSet: Copy + 'static {
    /// The names of the labels.
    const NAMES: &'static [&'static str];

    /// All combinations of label values, in the order of [`MetricLabelSet::index`].
    fn all() -> Vec<Self>;

    /// The label values of this combination, in the order of `NAMES`.
    fn values(self) -> Vec<&'static str>;

    /// The position of this combination in [`MetricLabelSet::all`].
    fn index(self) -> usize;
}

/// The label set of a metric without labels, which has a single series.
impl MetricLabelSet for () {
    const NAMES: &'static [&'static str] = &[];

    fn all() -> Vec<Self> {
        vec![()]
    }

    fn values(self) -> Vec<&'static str> {
        Vec::new()
    }

    fn index(self) -> usize {
        0
    }
}

macro_rules! tuple_of_labels {
    ($($label:ident $value:ident),+) => {
        impl<$($label: MetricLabel),+> MetricLabelSet for ($($label,)+) {
            const NAMES: &'static [&'static str] = &[$($label::NAME),+];

            fn all() -> Vec<Self> {
                let count: usize = [$($label::VALUES.len()),+].iter().product();
                let combination = |index: usize| {
                    let mut rest = index;
                    let mut digit = |size: usize| {
                        let digit = rest.checked_rem(size).unwrap_or_default();
                        rest = rest.checked_div(size).unwrap_or_default();
                        digit
                    };
                    Some(($(*$label::VALUES.get(digit($label::VALUES.len()))?,)+))
                };
                (0..count).filter_map(combination).collect()
            }

            fn values(self) -> Vec<&'static str> {
                let ($($value,)+) = self;
                vec![$($value.value()),+]
            }

            fn index(self) -> usize {
                let ($($value,)+) = self;
                let digits = [$(($value.index(), $label::VALUES.len())),+];
                // Treat the labels as digits of a mixed-radix number, with the first label as the lowest digit.
                digits.iter().rev().fold(0, |index, (digit, size)| index * size + digit)
            }
        }
    };
}

tuple_of_labels!(A a);
tuple_of_labels!(A a, B b);
tuple_of_labels!(A a, B b, C c);
tuple_of_labels!(A a, B b, C c, D d);

/// Declares an enum whose variants are the values of a metric label.
///
/// Example: `label! { pub enum Reason("reason") { Client = "client", Server = "server" } }`.
#[macro_export]
macro_rules! label {
    ($(#[$meta:meta])* $vis:vis enum $name:ident($label:literal) {
        $($(#[$variant_meta:meta])* $variant:ident = $value:literal),+ $(,)?
    }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        $vis enum $name { $($(#[$variant_meta])* $variant),+ }

        impl $crate::MetricLabel for $name {
            const NAME: &'static str = $label;
            const VALUES: &'static [Self] = &[$(Self::$variant),+];

            fn value(self) -> &'static str {
                match self { $(Self::$variant => $value),+ }
            }

            fn index(self) -> usize {
                self as usize
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    crate::label! {
        /// A test label with two values.
        enum YesOrNoTestLabel("two") {
            /// The label value `yes`.
            Yes = "yes",
            /// The label value `no`.
            No = "no",
        }
    }

    crate::label! {
        /// A test label with three values.
        enum NumberTestLabel("three") {
            /// The label value `1`.
            One = "1",
            /// The label value `2`.
            Two = "2",
            /// The label value `3`.
            Many = "3",
        }
    }

    #[test]
    fn label_tuple_enumerates_each_combination_once_in_index_order() {
        let all = <(NumberTestLabel, YesOrNoTestLabel, NumberTestLabel)>::all();
        assert_eq!(all.len(), 18);
        for (index, combination) in all.into_iter().enumerate() {
            assert_eq!(combination.index(), index, "{combination:?}");
        }
        assert_eq!(
            <(YesOrNoTestLabel, NumberTestLabel)>::NAMES,
            ["two", "three"]
        );
        assert_eq!(
            (YesOrNoTestLabel::No, NumberTestLabel::One).values(),
            ["no", "1"]
        );
        assert_eq!(<()>::all().len(), 1);
    }
}
