//! Identifies a place in the input or in the output.

/// The index of a line among all lines that were read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LineId(pub(crate) usize);

/// A table of the output.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OutputTable {
    Frontend(String),
    Backend(String),
    Server { backend: String, name: String },
}
