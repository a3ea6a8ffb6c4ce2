//! A geohash encodes a point as a 52-bit integer, which serves as the point's score in a sorted
//! set.
//!
//! A geohash interleaves the bits of a grid cell's column and row numbers. All points in a cell of
//! a coarser grid therefore share a prefix and form one range of scores.

use std::ops::{Range, RangeInclusive};

use super::sphere::{Area, LATITUDE_MAX, LONGITUDE_MAX, Point};

/// Bits per coordinate. Grid level `n` has 2^n columns and 2^n rows.
const LEVEL_MAX: u32 = 26;
const HALF_EQUATOR_M: f64 = 20_037_726.37;
/// The (east, north) offsets of a cell and its neighbours. Their order matches the order in which
/// Redis returns unsorted results.
const NEIGHBOURHOOD: [(i64, i64); 9] =
    [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];

const LONGITUDE: Axis = Axis { max: LONGITUDE_MAX };
const LATITUDE: Axis = Axis { max: LATITUDE_MAX };
/// The latitude range of textual geohashes, which extends from pole to pole.
const STANDARD_LATITUDE: Axis = Axis { max: 90.0 };

pub(super) fn encode(point: Point) -> u64 {
    interleave(LONGITUDE.cell(point.longitude), LATITUDE.cell(point.latitude))
}

/// The center of the cell that a score encodes.
pub(super) fn decode(score: f64) -> Point {
    let hash = score as u64;
    Point {
        longitude: LONGITUDE.center(even_bits(hash >> 1)),
        latitude: LATITUDE.center(even_bits(hash)),
    }
}

/// The standard base-32 geohash. The eleventh digit is beyond the stored precision and is always `0`.
pub(super) fn text(point: Point) -> [u8; 11] {
    const DIGITS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
    let hash = interleave(LONGITUDE.cell(point.longitude), STANDARD_LATITUDE.cell(point.latitude));
    std::array::from_fn(
        |at| if at < 10 { DIGITS[(hash >> (47 - 5 * at) & 31) as usize] } else { b'0' },
    )
}

/// Returns up to nine disjoint geohash ranges that together cover `area`.
pub(super) fn cover(area: &Area) -> Vec<Range<u64>> {
    let Point { longitude, latitude } = area.center;
    let east = area.longitude_reach();
    let north = area.latitude_reach();
    let columns = Span {
        first: LONGITUDE.unbounded_cell(longitude - east),
        center: LONGITUDE.cell(longitude),
        last: LONGITUDE.unbounded_cell(longitude + east),
    };
    let rows = Span {
        first: LATITUDE.cell(latitude - north),
        center: LATITUDE.cell(latitude),
        last: LATITUDE.cell(latitude + north),
    };
    let shift = (LEVEL_MAX - estimate_level(area)..LEVEL_MAX)
        .find(|&shift| columns.is_adjacent(shift) && rows.is_adjacent(shift))
        .unwrap_or(LEVEL_MAX);

    let mut ranges = Vec::new();
    for (east, north) in NEIGHBOURHOOD {
        let column = (columns.center >> shift) + east;
        let row = (rows.center >> shift) + north;
        if columns.cells(shift).contains(&column) && rows.cells(shift).contains(&row) {
            let start = interleave((column << shift).rem_euclid(1 << LEVEL_MAX), row << shift);
            let range = start..start + (1 << (2 * shift));
            if !ranges.contains(&range) {
                ranges.push(range);
            }
        }
    }
    ranges
}

/// Picks a grid level whose cells are somewhat larger than the area's radius. The estimate allows
/// for cells being narrower near the poles.
fn estimate_level(area: &Area) -> u32 {
    let narrowing =
        [66.0, 80.0].iter().filter(|&&limit| area.center.latitude.abs() > limit).count();
    let level = libm::log2(HALF_EQUATOR_M / area.radius_m()).floor() - narrowing as f64;
    (level as u32).clamp(1, LEVEL_MAX)
}

/// The cells that an area overlaps along one axis of the finest grid. The methods take a `shift`,
/// which makes the grid coarser by that many levels.
struct Span {
    first: i64,
    center: i64,
    last: i64,
}

impl Span {
    fn cells(&self, shift: u32) -> RangeInclusive<i64> {
        self.first >> shift..=self.last >> shift
    }

    /// Whether the span lies within the center's cell and its two neighbours.
    fn is_adjacent(&self, shift: u32) -> bool {
        [self.first, self.last].iter().all(|end| (end >> shift).abs_diff(self.center >> shift) <= 1)
    }
}

/// An axis that runs from `-max` to `max` degrees, divided into the cells of the finest grid.
struct Axis {
    max: f64,
}

impl Axis {
    const CELLS: i64 = 1 << LEVEL_MAX;

    fn cell(&self, degrees: f64) -> i64 {
        self.unbounded_cell(degrees).clamp(0, Self::CELLS - 1)
    }

    fn unbounded_cell(&self, degrees: f64) -> i64 {
        ((degrees + self.max) / (2.0 * self.max) * Self::CELLS as f64).floor() as i64
    }

    fn center(&self, cell: u64) -> f64 {
        let edge = |cell: u64| cell as f64 / Self::CELLS as f64 * (2.0 * self.max) - self.max;
        ((edge(cell) + edge(cell + 1)) / 2.0).min(self.max)
    }
}

/// Mask `n` alternates between 2^n ones and 2^n zeros.
const MASKS: [u64; 6] = [
    0x5555_5555_5555_5555,
    0x3333_3333_3333_3333,
    0x0f0f_0f0f_0f0f_0f0f,
    0x00ff_00ff_00ff_00ff,
    0x0000_ffff_0000_ffff,
    0x0000_0000_ffff_ffff,
];

fn interleave(column: i64, row: i64) -> u64 {
    let spread =
        |cell: i64| (0..5).rev().fold(cell as u64, |bits, n| (bits | bits << (1 << n)) & MASKS[n]);
    spread(column) << 1 | spread(row)
}

fn even_bits(hash: u64) -> u64 {
    (0..5).fold(hash & MASKS[0], |bits, n| (bits | bits >> (1 << n)) & MASKS[n + 1])
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::super::sphere::Shape;
    use super::*;

    #[test]
    fn a_point_at_the_edge_of_an_area_is_in_exactly_one_range() {
        let mut random = Random::new(1);
        for _ in 0..5_000 {
            let column = random.below(1 << LEVEL_MAX) as i64;
            let row = random.below(1 << LEVEL_MAX) as i64;
            let reach = 1 << random.between(1, 26);
            let mut near = |cell: i64| {
                (cell + random.below(reach) as i64 - reach as i64 / 2).rem_euclid(Axis::CELLS)
            };
            let hash = interleave(near(column), near(row));
            let center = decode(interleave(column, row) as f64);
            let point = decode(hash as f64);
            assert_eq!(encode(point), hash);

            let on_axis = Point { latitude: point.latitude, ..center };
            let width_m = 2.0 * point.distance_m(on_axis);
            let height_m = 2.0 * on_axis.distance_m(center);
            for shape in [
                Shape::Circle { radius_m: center.distance_m(point) },
                Shape::Box { width_m, height_m },
            ] {
                let area = Area { center, shape };
                assert!(area.distance_inside_m(point).is_some());
                let covering = cover(&area).iter().filter(|range| range.contains(&hash)).count();
                assert_eq!(covering, 1, "{point:?} in {area:?}");
            }
        }
    }
}
