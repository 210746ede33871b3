//! Defines the flag types that records and filters use. Each type is a set of named bits.

macro_rules! flags {
    (
        $(#[$doc:meta])*
        $type:ident($bits:ty) { $($(#[$flag_doc:meta])* $flag:ident = $bit:literal $name:literal,)+ }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
        #[repr(transparent)]
        pub struct $type(pub $bits);

        impl $type {
            pub const NONE: $type = $type(0);
            $($(#[$flag_doc])* pub const $flag: $type = $type(1 << $bit);)+
            /// All defined flags. Other bits must be 0.
            pub const ALL: $type = $type(0 $(| 1 << $bit)+);

            /// The flags with their names, in the order of their bits.
            pub const NAMES: [(&str, $type); [$($bit),+].len()] = [$(($name, $type::$flag)),+];

            pub fn named(name: &str) -> Option<$type> {
                $type::NAMES.iter().find(|(known, _)| *known == name).map(|(_, flag)| *flag)
            }

            pub fn names(self) -> impl Iterator<Item = &'static str> {
                $type::NAMES.into_iter().filter(move |(_, flag)| self.contains(*flag)).map(|(name, _)| name)
            }

            pub const fn contains(self, flags: $type) -> bool {
                self.0 & flags.0 == flags.0
            }

            /// Returns whether at least one of `flags` is set.
            pub const fn intersects(self, flags: $type) -> bool {
                self.0 & flags.0 != 0
            }

            pub const fn with(self, flags: $type) -> $type {
                $type(self.0 | flags.0)
            }

            pub const fn without(self, flags: $type) -> $type {
                $type(self.0 & !flags.0)
            }
        }

        impl FromIterator<$type> for $type {
            fn from_iter<I: IntoIterator<Item = $type>>(flags: I) -> $type {
                flags.into_iter().fold($type::NONE, $type::with)
            }
        }
    };
}
pub(crate) use flags;

#[cfg(test)]
mod tests {
    use crate::{AccountFlags, TransferFlags};

    #[test]
    fn flags_are_sets_of_bits() {
        let both = AccountFlags::HISTORY.with(AccountFlags::CLOSED);
        assert_eq!(both.with(AccountFlags::CLOSED), both);
        assert!(both.contains(AccountFlags::CLOSED) && !both.contains(AccountFlags::LINKED));
        assert!(!AccountFlags::CLOSED.contains(both));
        assert!(both.intersects(AccountFlags::CLOSED.with(AccountFlags::LINKED)));
        assert!(!both.intersects(AccountFlags::LINKED));
        assert_eq!(both.without(AccountFlags::CLOSED.with(AccountFlags::LINKED)), AccountFlags::HISTORY);
        assert_eq!((AccountFlags::ALL.0, TransferFlags::ALL.0), (0b0100_0000_0011_1111, 0b1111_1101_1111_1111));
    }

    #[test]
    fn each_flag_has_a_name() {
        let named: TransferFlags = TransferFlags::NAMES.into_iter().map(|(_, flag)| flag).collect();
        assert_eq!(named, TransferFlags::ALL);
        assert!(TransferFlags::ALL.names().eq(TransferFlags::NAMES.map(|(name, _)| name)));
        assert_eq!(TransferFlags::named("pending"), Some(TransferFlags::PENDING));
        assert_eq!(TransferFlags::named("held"), None);
        let named: AccountFlags = AccountFlags::NAMES.into_iter().map(|(_, flag)| flag).collect();
        assert_eq!(named, AccountFlags::ALL);
        assert!(AccountFlags::ALL.names().eq(AccountFlags::NAMES.map(|(name, _)| name)));
        assert_eq!(AccountFlags::named("closed"), Some(AccountFlags::CLOSED));
        assert_eq!(AccountFlags::named("locked"), None);
    }
}
