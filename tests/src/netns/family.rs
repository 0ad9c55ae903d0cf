//! IPv4 and IPv6 test networks.

use std::fmt;

use super::{VIP4, VIP6};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// The machines also have an IPv6 address.
    Four,
    /// No machine has an IPv4 address.
    Six,
}

impl Family {
    /// The virtual IP with its prefix length.
    pub fn vip(self) -> String {
        match self {
            Family::Four => format!("{VIP4}/24"),
            Family::Six => format!("{VIP6}/64"),
        }
    }

    pub fn any(self) -> &'static str {
        match self {
            Family::Four => "0.0.0.0",
            Family::Six => "[::]",
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Family::Four => "IPv4",
            Family::Six => "IPv6",
        })
    }
}

/// Generates the tests `ipv4::NAME` and `ipv6::NAME` for functions that take a family.
#[macro_export]
macro_rules! in_both_families {
    ($($test:ident),+ $(,)?) => {
        $crate::in_both_families!(@ipv4 Four $($test)+);
        $crate::in_both_families!(@ipv6 Six $($test)+);
    };
    (@$module:ident $family:ident $($test:ident)+) => {
        mod $module {
            $(#[test]
            #[ignore = "end-to-end test: use tests/run"]
            fn $test() {
                $crate::require_root!();
                super::$test($crate::netns::Family::$family);
            })+
        }
    };
}
