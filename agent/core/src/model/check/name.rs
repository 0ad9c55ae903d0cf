//! The names of the check kinds that this release supports.
//!
//! Code that treats each kind in its own way matches on [`KindName`] or on
//! [`CheckKind`](super::CheckKind) without a wildcard, so that the compiler names every place that a
//! new kind must extend. A wildcard remains only where its default suits any kind.

/// Declares the enum and its list together, so that neither can lack a kind.
macro_rules! kind_names {
    ($($variant:ident = $word:literal,)*) => {
        /// A kind of health check, without its settings.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum KindName {
            $($variant,)*
        }

        impl KindName {
            pub const KNOWN: &[KindName] = &[$(KindName::$variant,)*];

            /// The name in the configuration file and in records.
            pub const fn word(self) -> &'static str {
                match self {
                    $(KindName::$variant => $word,)*
                }
            }
        }
    };
}

kind_names! {
    Tcp = "tcp",
    Exchange = "exchange",
    Http = "http",
    Https = "https",
    Tls = "tls",
    TlsHello = "tls_hello",
    Udp = "udp",
    Icmp = "icmp",
    Service = "service",
    Command = "command",
    Always = "always",
    All = "all",
    Any = "any",
    Agent = "agent",
    Connect = "connect-options",
}

impl KindName {
    pub fn from_word(word: &str) -> Option<KindName> {
        Self::KNOWN.iter().copied().find(|name| name.word() == word)
    }

    pub const fn has_a_port(self) -> bool {
        use KindName::*;
        match self {
            Tcp | Exchange | Http | Https | Tls | TlsHello | Udp | Agent => true,
            Icmp | Service | Command | Always | All | Any | Connect => false,
        }
    }

    pub const fn completes_tls_handshake(self) -> bool {
        use KindName::*;
        match self {
            Https | Tls => true,
            Tcp | Exchange | Http | TlsHello | Udp | Icmp | Service | Command | Always | All
            | Any | Agent | Connect => false,
        }
    }

    /// Whether only the agent on the server's machine can run it.
    pub const fn needs_local_agent(self) -> bool {
        use KindName::*;
        match self {
            Service | Command => true,
            Tcp | Exchange | Http | Https | Tls | TlsHello | Udp | Icmp | Always | All | Any
            | Agent | Connect => false,
        }
    }
}
