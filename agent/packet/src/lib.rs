//! Packet mode.
