//! Reads the options of the acceptance test and the benchmarks.

pub fn option(name: &str) -> Option<String> {
    let mut args = std::env::args().skip(1);
    args.find(|arg| arg == name).and_then(|_| args.next())
}

/// Exits with a message if an argument is unknown.
pub fn refuse_unknown(known: &[&str], usage: &str) {
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        if arg == "--help" || arg == "-h" {
            println!("{usage}");
            std::process::exit(0);
        }
        if !known.contains(&arg.as_str()) || args.next().is_none() {
            eprintln!("{arg}: unknown, or without its value\n{usage}");
            std::process::exit(2);
        }
    }
}
