//! Tests of the pure core: coordinates, patterns, keys, stored values, phext text, placement. One
//! binary, because linking is most of its cost. libphext 0.4 is the oracle where possible.

#[cfg(test)]
mod arbitrary;
#[cfg(test)]
mod coordinate;
#[cfg(test)]
mod grant;
#[cfg(test)]
mod home_zones;
mod keys;
#[cfg(test)]
mod matching;
#[cfg(test)]
mod near_leaders;
#[cfg(test)]
mod old_pattern;
#[cfg(test)]
mod path;
#[cfg(test)]
mod pattern;
#[cfg(test)]
mod phext;
#[cfg(test)]
mod placement;
#[cfg(test)]
mod rename;
#[cfg(test)]
mod replan;
mod replan_loads;
#[cfg(test)]
mod scroll_counts;
#[cfg(test)]
mod value;
#[cfg(test)]
mod vectors;
mod web_url;
