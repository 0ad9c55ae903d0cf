//! Elections, the choice of voters, and the changes of timing and version that all members follow.

pub mod absence;
pub mod campaign;
pub mod check_quorum;
pub mod first_turn;
pub mod links;
pub mod possible_owners;
pub mod standing;
pub mod timing;
pub mod upgrade;
pub mod voters;
