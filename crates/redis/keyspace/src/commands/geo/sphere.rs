//! Points, distances and search areas on a spherical Earth.
//!
//! Trigonometric functions come from `libm`, so that replicas on different platforms store the same
//! distances.

use std::f64::consts::FRAC_PI_2;

use libm::{asin, cos, hypot, sin};

/// The radius that Redis uses.
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
pub(super) const LONGITUDE_MAX: f64 = 180.0;
/// The limit of the Web Mercator projection (EPSG:3857).
pub(super) const LATITUDE_MAX: f64 = 85.051_128_78;

/// A position in degrees.
#[derive(Clone, Copy, Debug)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

impl Point {
    pub(super) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    /// The great-circle distance, by the haversine formula.
    pub(super) fn distance_m(self, other: Self) -> f64 {
        let from = self.latitude.to_radians();
        let to = other.latitude.to_radians();
        let east = sin((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0);
        if east == 0.0 {
            return EARTH_RADIUS_M * (to - from).abs();
        }
        let north = sin((to - from) / 2.0);
        let haversine = north * north + cos(from) * cos(to) * east * east;
        2.0 * EARTH_RADIUS_M * asin(haversine.min(1.0).sqrt())
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Circle { radius_m: f64 },
    Box { width_m: f64, height_m: f64 },
}

/// A shape around a point.
#[derive(Clone, Copy, Debug)]
pub(super) struct Area {
    pub(super) center: Point,
    pub(super) shape: Shape,
}

impl Area {
    /// The distance from the center to `point`, if the point is inside the area.
    pub(super) fn distance_inside_m(&self, point: Point) -> Option<f64> {
        match self.shape {
            Shape::Circle { radius_m } => {
                Some(self.center.distance_m(point)).filter(|&distance| distance <= radius_m)
            }
            Shape::Box { width_m, height_m } => {
                let on_axis = Point { latitude: point.latitude, ..self.center };
                let is_inside = on_axis.distance_m(self.center) <= height_m / 2.0
                    && point.distance_m(on_axis) <= width_m / 2.0;
                is_inside.then(|| self.center.distance_m(point))
            }
        }
    }

    /// The distance from the center to the farthest point of the area, ignoring the Earth's
    /// curvature.
    pub(super) fn radius_m(&self) -> f64 {
        match self.shape {
            Shape::Circle { radius_m } => radius_m,
            Shape::Box { width_m, height_m } => hypot(width_m, height_m) / 2.0,
        }
    }

    /// How many degrees the area extends to the north and to the south.
    pub(super) fn latitude_reach(&self) -> f64 {
        let reach_m = match self.shape {
            Shape::Circle { radius_m } => radius_m,
            Shape::Box { height_m, .. } => height_m / 2.0,
        };
        (reach_m / EARTH_RADIUS_M).to_degrees()
    }

    /// How many degrees the area extends to the east and to the west, at the latitude where it is
    /// widest.
    pub(super) fn longitude_reach(&self) -> f64 {
        let reach = |arc_m: f64, latitude: f64| {
            let sine = sin((arc_m / EARTH_RADIUS_M).min(FRAC_PI_2)) / cos(latitude.to_radians());
            (sine < 1.0).then(|| asin(sine).to_degrees())
        };
        let degrees = match self.shape {
            Shape::Circle { radius_m } => reach(radius_m, self.center.latitude),
            Shape::Box { width_m, .. } => {
                let polar_edge =
                    (self.center.latitude.abs() + self.latitude_reach()).min(LATITUDE_MAX);
                reach(width_m / 4.0, polar_edge).map(|half| 2.0 * half)
            }
        };
        // An area that surrounds a pole includes every longitude.
        degrees.unwrap_or(LONGITUDE_MAX)
    }
}
