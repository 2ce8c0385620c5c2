//! Declares a metric in one place: its field, its instrument, its name and its help text.
//!
//! Compat: names and help texts are etcd's, even where they look like mistakes.

use super::{Counter, Gauge, Histogram};

/// Defines a struct of metrics, with `default` and `exported`. The parts in brackets are optional:
///
/// ```text
/// pub field: Type [= initial value] [=> "name" [by "label"], "help text"];
/// ```
macro_rules! declare {
    ($(#[$attribute:meta])* pub struct $group:ident {$(
        $(#[$doc:meta])* $visibility:vis $field:ident: $kind:ty $(= $initial:expr)?
        $(=> $name:literal $(by $label:literal)?, $help:literal)?;
    )*}) => {
        $(#[$attribute])*
        pub struct $group {
            $($(#[$doc])* $visibility $field: $kind,)*
        }

        impl Default for $group {
            fn default() -> Self {
                Self { $($field: declare!(@or_default $($initial)?),)* }
            }
        }

        impl $group {
            /// Returns the fields that have a name.
            #[doc(hidden)]
            #[must_use]
            pub fn exported(&self) -> Vec<$crate::metrics::Exported<'_>> {
                vec![$($($crate::metrics::Exported {
                    name: $name,
                    help: $help,
                    label: declare!(@or_default $($label)?),
                    instrument: self.$field.instrument(),
                },)?)*]
            }
        }
    };
    (@or_default) => { Default::default() };
    (@or_default $value:expr) => { $value };
}
pub(super) use declare;

/// A declared metric.
#[derive(Debug)]
pub struct Exported<'a> {
    /// The name in Prometheus.
    pub name: &'static str,
    /// The description.
    pub help: &'static str,
    /// The name of the label for the id of a peer; empty for other metrics.
    pub label: &'static str,
    /// The value.
    pub instrument: Instrument<'a>,
}

/// An instrument of any type.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs, reason = "each is named as its type")]
pub enum Instrument<'a> {
    Counter(&'a Counter),
    Gauge(&'a Gauge),
    Histogram(&'a Histogram),
}

impl Instrument<'_> {
    /// Returns the type in Prometheus.
    #[must_use]
    pub fn kind(self) -> &'static str {
        match self {
            Self::Counter(_) => "counter",
            Self::Gauge(_) => "gauge",
            Self::Histogram(_) => "histogram",
        }
    }

    /// Returns true if the value, or the number of observations, is 0.
    #[must_use]
    pub fn is_zero(self) -> bool {
        match self {
            Self::Counter(counter) => counter.get() == 0,
            Self::Gauge(gauge) => gauge.get() == 0,
            Self::Histogram(histogram) => histogram.read().count == 0,
        }
    }
}

impl Counter {
    pub(super) fn instrument(&self) -> Instrument<'_> {
        Instrument::Counter(self)
    }
}

impl Gauge {
    pub(super) fn instrument(&self) -> Instrument<'_> {
        Instrument::Gauge(self)
    }
}

impl Histogram {
    pub(super) fn instrument(&self) -> Instrument<'_> {
        Instrument::Histogram(self)
    }
}
