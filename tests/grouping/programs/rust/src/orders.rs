use anyhow::{bail, Context, Result};
use std::collections::HashMap;
use std::net::TcpStream;

pub fn price(position: &str) -> u32 {
    let prices = vec![450, 1200];
    let position: usize = position.parse().unwrap();
    prices[position]
}

pub fn greet(name: &str) -> String {
    let titles: HashMap<&str, &str> = HashMap::new();
    format!("Dear {} {name}", titles.get(name).expect("every customer has a title"))
}

pub fn initial(name: &str) -> &str {
    &name[..1]
}

pub fn reserve(product: &str) {
    panic!("product {product} is sold out");
}

pub fn import(name: &str) -> Result<()> {
    std::fs::read(format!("uploads/{name}")).with_context(|| format!("failed to read {name}"))?;
    Ok(())
}

pub fn pay(customer: &str) -> Result<()> {
    TcpStream::connect("127.0.0.1:8443").with_context(|| format!("could not charge {customer}"))?;
    Ok(())
}

pub fn change_plan(name: &str) -> Result<()> {
    bail!("unknown plan {name:?}")
}
