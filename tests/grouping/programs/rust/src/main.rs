mod orders;

use anyhow::Context;
use sentry::integrations::anyhow::capture_anyhow;
use sentry::integrations::log::SentryLogger;
use std::net::SocketAddr;

fn report(result: anyhow::Result<()>) {
    if let Err(error) = result {
        capture_anyhow(&error);
        log::error!(target: "shop::reported", "command failed: {error:#}");
    }
}

fn init_logging() {
    use sentry::integrations::log::{default_filter, LogFilter};

    let logger = SentryLogger::with_dest(env_logger::Builder::new().parse_filters("info").build())
        .filter(|record| if record.target() == "shop::reported" { LogFilter::Ignore } else { default_filter(record) });
    log::set_boxed_logger(Box::new(logger)).unwrap();
    log::set_max_level(log::LevelFilter::Info);
}

fn main() -> anyhow::Result<()> {
    let _sentry = sentry::init(sentry::ClientOptions::default());
    init_logging();

    let arguments: Vec<String> = std::env::args().collect();
    let value = arguments[2].clone();
    match arguments[1].as_str() {
        "price" => println!("{}", orders::price(&value)),
        "greet" => println!("{}", orders::greet(&value)),
        "initial" => println!("{}", orders::initial(&value)),
        "reserve" => drop(std::thread::spawn(move || orders::reserve(&value)).join()),
        "import" => report(orders::import(&value)),
        "pay" => report(orders::pay(&value)),
        "plan" => report(orders::change_plan(&value)),
        "sync" => log::error!("cannot sync the group {value} with the directory"),
        _ => println!("{}", value.parse::<SocketAddr>().with_context(|| format!("cannot listen on {value}"))?),
    }
    Ok(())
}
