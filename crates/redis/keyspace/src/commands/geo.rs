//! Geospatial commands. They work on sorted sets whose scores are geohashes.

mod geohash;
mod query;
mod search;
mod sphere;

use self::query::store_position;
use self::search::{search, search_and_store};
use self::sphere::Point;
use super::sorted_sets::add::Add;
use crate::args::{Keyword, double};
use crate::command::Access::{Overwrite, Read, Update};
use crate::command::flag::DENY_OOM;
use crate::command::{Command, Keys, read, write};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::number::trim_zeros;
use crate::types::SortedSet;
use crate::view::View;
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    write("geoadd", -5, geoadd).key(1, Update).flags(DENY_OOM),
    read("geopos", -2, geopos).key(1, Read),
    read("geohash", -2, geohash).key(1, Read),
    read("geodist", -4, geodist).key(1, Read),
    read("geosearch", -7, search).key(1, Read),
    read("georadius_ro", -6, search).key(1, Read),
    read("georadiusbymember_ro", -5, search).key(1, Read),
    write("geosearchstore", -8, search_and_store).key(1, Overwrite).key(2, Read).flags(DENY_OOM),
    write("georadius", -6, search_and_store)
        .key(1, Read)
        .keys_at(Keys::Found(store_position), Overwrite)
        .flags(DENY_OOM),
    write("georadiusbymember", -5, search_and_store)
        .key(1, Read)
        .keys_at(Keys::Found(store_position), Overwrite)
        .flags(DENY_OOM),
];

fn geoadd(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let (add, rest) = Add::parse(&args[2..]);
    let (places, extra) = rest.as_chunks();
    if places.is_empty() || !extra.is_empty() || !add.suits_geoadd() {
        return Err(Error::SYNTAX);
    }
    let members = places.iter().map(|&[longitude, latitude, member]| {
        Ok((member, geohash::encode(parse_point(longitude, latitude)?) as f64))
    });
    add.apply(context, args[1], &members.collect::<Result<Vec<_>>>()?, reply)
}

fn geopos(view: View, args: Args, reply: &mut Reply) -> Result {
    let set = view.get(args[1])?;
    reply.array(args.len() - 2);
    for member in &args[2..] {
        match locate(set, member) {
            Some(point) => reply_point(point, reply),
            None => reply.null_array(),
        }
    }
    Ok(())
}

fn geohash(view: View, args: Args, reply: &mut Reply) -> Result {
    let set = view.get(args[1])?;
    reply.array(args.len() - 2);
    for text in args[2..].iter().map(|member| locate(set, member).map(geohash::text)) {
        reply.bulk_or_null(text.as_ref().map(|text| text.as_slice()));
    }
    Ok(())
}

fn geodist(view: View, args: Args, reply: &mut Reply) -> Result {
    let unit_m = match args[4..] {
        [] => 1.0,
        [unit] => parse_unit_m(unit)?,
        _ => return Err(Error::SYNTAX),
    };
    let set = view.get(args[1])?;
    match locate(set, args[2]).zip(locate(set, args[3])) {
        Some((from, to)) => reply_distance(from.distance_m(to) / unit_m, reply),
        None => reply.null(),
    }
    Ok(())
}

fn locate(set: Option<&SortedSet>, member: &[u8]) -> Option<Point> {
    set?.score(member).map(geohash::decode)
}

fn parse_point(longitude: &[u8], latitude: &[u8]) -> Result<Point> {
    let longitude = double(longitude)?;
    let latitude = double(latitude)?;
    let point = Point { longitude, latitude };
    if !point.is_valid() {
        return Err(
            format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}").into()
        );
    }
    Ok(point)
}

fn parse_unit_m(unit: &[u8]) -> Result<f64> {
    match Keyword::new(unit).as_str() {
        "m" => Ok(1.0),
        "km" => Ok(1000.0),
        "ft" => Ok(0.3048),
        "mi" => Ok(1609.34),
        _ => Err("ERR unsupported unit provided. please use M, KM, FT, MI".into()),
    }
}

fn reply_point(point: Point, reply: &mut Reply) {
    reply.array(2);
    for degrees in [point.longitude, point.latitude] {
        reply.formatted_double(trim_zeros(&format!("{degrees:.17}")));
    }
}

fn reply_distance(distance: f64, reply: &mut Reply) {
    reply.bulk(format!("{distance:.4}").as_bytes());
}
