//! Advice for the refusals of Exchange Online, by their enhanced status codes (RFC 3463).
//!
//! The codes are from Microsoft's "Fix issues with printers, scanners, and LOB applications", its
//! list of non-delivery reports, and its announcements about Basic authentication and Direct Send.
//! The advice is short, because the server's reply must fit into the same error.

/// `reply` is the text after the three-digit code.
pub(super) fn for_reply(reply: &str) -> Option<&'static str> {
    let (class, detail) = reply.split_whitespace().next()?.rsplit_once('.')?;
    Some(match (class, detail.parse::<u16>().ok()?) {
        // This code stands for any policy, so only the text identifies the block list.
        ("5.7", 1) if reply.to_ascii_lowercase().contains("spamhaus") => {
            "Spamhaus lists this node's public IP address or its domain (request the removal at check.spamhaus.org, or use a channel with a login)"
        }
        ("5.7", 30) => {
            "Microsoft 365 has turned off password logins (use its relay without a login, or a Microsoft 365 channel with OAuth)"
        }
        ("5.7", 57) => {
            "this server requires a login (for Microsoft 365 without a login, use your domain's host under mx.microsoft or mail.protection.outlook.com, on port 25)"
        }
        ("5.7", 60) => {
            "the account may not use this sender (send from its own address, or grant it Send As)"
        }
        ("5.7", 64 | 68) | ("4.4", 62) => {
            "Microsoft 365 found no connector for this node (add every node's public IP address to an inbound connector, and use your own domain's mail host)"
        }
        // Microsoft also uses this code for wrong credentials, and only its text tells them apart.
        ("5.7", 139) => {
            "Microsoft 365 refused the login, usually by policy (check Authenticated SMTP for the mailbox, security defaults and Conditional Access, or use its relay without a login)"
        }
        ("5.7", 606..=649) => {
            "Microsoft 365 has banned this node's public IP address (request its removal at sender.office.com)"
        }
        ("5.7", 511 | 708) => {
            "Microsoft 365 has blocked the sending IP address (ask Microsoft's support to unblock it)"
        }
        _ => return None,
    })
}
