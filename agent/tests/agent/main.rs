//! Tests of `ha-agent` on loopback: the program, released data, and the peer protocol.

mod accounts;
mod command_line;
mod releases;
mod wire;
