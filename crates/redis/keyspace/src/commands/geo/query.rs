//! Parses GEOSEARCH, GEORADIUS, GEORADIUSBYMEMBER and their variants into a common query type.

use std::ops::Range;

use super::sphere::{Point, Shape};
use super::{parse_point, parse_unit_m};
use crate::Args;
use crate::args::{Keyword, Options, is, shown};
use crate::error::{Error, Result};
use crate::number::parse_double;

pub(super) struct Query<'a> {
    pub(super) key: &'a [u8],
    pub(super) center: Center<'a>,
    pub(super) shape: Shape,
    /// The unit of the distances in the result.
    pub(super) unit_m: f64,
    pub(super) output: Output<'a>,
}

#[derive(Clone, Copy)]
pub(super) enum Center<'a> {
    Point(Point),
    Member(&'a [u8]),
}

/// The options that select which matches to return, and in what form.
#[derive(Default)]
pub(super) struct Output<'a> {
    /// The sort order, if ASC or DESC was given.
    pub(super) nearest_first: Option<bool>,
    pub(super) count: Option<usize>,
    /// ANY: the search stops after `count` matches, which need not be the nearest.
    pub(super) takes_any: bool,
    pub(super) with_distance: bool,
    pub(super) with_hash: bool,
    pub(super) with_point: bool,
    pub(super) destination: Option<&'a [u8]>,
    pub(super) stores_distance: bool,
}

impl<'a> Query<'a> {
    pub(super) fn parse(args: Args<'a>) -> Result<Self> {
        match Keyword::new(args[0]).as_str() {
            "geosearch" => Self::parse_search(args[0], &args[1..], None),
            "geosearchstore" => Self::parse_search(args[0], &args[2..], Some(args[1])),
            name => {
                Self::parse_radius(&args[1..], name.contains("bymember"), !name.ends_with("_ro"))
            }
        }
    }

    fn parse_radius(args: Args<'a>, by_member: bool, may_store: bool) -> Result<Self> {
        let mut options = Options::new(&args[1..]);
        let mut output = Output::default();
        let center = parse_center(&mut options, by_member)?;
        let (shape, unit_m) = parse_circle(options.values(2)?)?;
        while let Some(word) = options.keyword() {
            match word.as_str() {
                word @ ("store" | "storedist") if may_store => {
                    output.destination = Some(options.value()?);
                    output.stores_distance = word == "storedist";
                }
                word => output.parse_option(word, &mut options)?,
            }
        }
        output.check("STORE option in GEORADIUS")?;
        Ok(Self { key: args[0], center, shape, unit_m, output })
    }

    fn parse_search(command: &[u8], args: Args<'a>, destination: Option<&'a [u8]>) -> Result<Self> {
        let mut options = Options::new(&args[1..]);
        let mut output = Output { destination, ..Output::default() };
        let mut center = None;
        let mut shape = None;
        while let Some(word) = options.keyword() {
            match word.as_str() {
                "frommember" if center.is_none() => {
                    center = Some(parse_center(&mut options, true)?)
                }
                "fromlonlat" if center.is_none() => {
                    center = Some(parse_center(&mut options, false)?)
                }
                "byradius" if shape.is_none() => shape = Some(parse_circle(options.values(2)?)?),
                "bybox" if shape.is_none() => shape = Some(parse_box(options.values(3)?)?),
                "storedist" if destination.is_some() => output.stores_distance = true,
                word => output.parse_option(word, &mut options)?,
            }
        }
        output.check("GEOSEARCHSTORE")?;
        let missing =
            |words| format!("ERR exactly one of {words} can be specified for {}", shown(command));
        let center = center.ok_or_else(|| missing("FROMMEMBER or FROMLONLAT"))?;
        let (shape, unit_m) = shape.ok_or_else(|| missing("BYRADIUS and BYBOX"))?;
        Ok(Self { key: args[0], center, shape, unit_m, output })
    }
}

impl Output<'_> {
    /// The number of extra values returned with each member.
    pub(super) fn details(&self) -> usize {
        usize::from(self.with_distance) + usize::from(self.with_hash) + usize::from(self.with_point)
    }

    fn parse_option(&mut self, word: &str, options: &mut Options) -> Result {
        match word {
            "asc" | "desc" => self.nearest_first = Some(word == "asc"),
            "count" => match options.integer()? {
                count @ 1.. => self.count = Some(count as usize),
                _ => return Err("ERR COUNT must be > 0".into()),
            },
            "any" => self.takes_any = true,
            "withdist" => self.with_distance = true,
            "withhash" => self.with_hash = true,
            "withcoord" => self.with_point = true,
            _ => return Err(Error::SYNTAX),
        }
        Ok(())
    }

    fn check(&self, storing: &str) -> Result {
        if self.destination.is_some() && self.details() > 0 {
            return Err(format!(
                "ERR {storing} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )
            .into());
        }
        if self.takes_any && self.count.is_none() {
            return Err("ERR the ANY argument requires COUNT argument".into());
        }
        Ok(())
    }
}

/// Finds the destination key of GEORADIUS or GEORADIUSBYMEMBER, which follows the last STORE or
/// STOREDIST option.
pub(super) fn store_position(args: Args) -> Range<usize> {
    let mut at = 5;
    let mut found = 0..0;
    while let Some(arg) = args.get(at) {
        at += 1;
        if is(arg, "store") || is(arg, "storedist") {
            found = at..at + 1;
            at += 1;
        }
    }
    found
}

fn parse_center<'a>(options: &mut Options<'a>, by_member: bool) -> Result<Center<'a>> {
    let first = options.value()?;
    Ok(if by_member {
        Center::Member(first)
    } else {
        Center::Point(parse_point(first, options.value()?)?)
    })
}

/// `radius unit`
fn parse_circle(args: Args) -> Result<(Shape, f64)> {
    let radius = parse_double(args[0]).ok_or("ERR need numeric radius")?;
    if radius < 0.0 {
        return Err("ERR radius cannot be negative".into());
    }
    let unit_m = parse_unit_m(args[1])?;
    Ok((Shape::Circle { radius_m: radius * unit_m }, unit_m))
}

/// `width height unit`
fn parse_box(args: Args) -> Result<(Shape, f64)> {
    let width = parse_double(args[0]).ok_or("ERR need numeric width")?;
    let height = parse_double(args[1]).ok_or("ERR need numeric height")?;
    if width < 0.0 || height < 0.0 {
        return Err("ERR height or width cannot be negative".into());
    }
    let unit_m = parse_unit_m(args[2])?;
    Ok((Shape::Box { width_m: width * unit_m, height_m: height * unit_m }, unit_m))
}
