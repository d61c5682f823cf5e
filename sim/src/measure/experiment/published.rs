//! The published figures (arXiv 1707.00788, tables IV to VII and figures 2 and 3; protocol.md 4.4).
//!
//! Except for the last table, the rows are the first five of [`ROWS`](super::ROWS).

/// False positives of all 4,320 interval runs: in total, and at healthy members.
pub(super) const FALSE_POSITIVES: [[u64; 2]; 5] = [
    [339_002, 1_326], // SWIM
    [229_574, 436],   // LHA-Probe
    [10_174, 89],     // LHA-Suspicion
    [318_935, 591],   // Buddy System
    [5_193, 25],      // Lifeguard
];

/// False positives by the number of concurrent anomalies, 480 runs each.
pub(super) const BY_CONCURRENT: [[u64; 9]; 5] = [
    [906, 5973, 11286, 23148, 34504, 45490, 58973, 77082, 81684], // SWIM
    [512, 3208, 7226, 15199, 21923, 36480, 41837, 50280, 52932],  // LHA-Probe
    [49, 311, 142, 581, 1341, 1119, 1762, 2892, 1977],            // LHA-Suspicion
    [950, 6388, 8476, 20188, 34740, 46452, 58449, 71751, 71581],  // Buddy System
    [18, 143, 110, 224, 573, 751, 842, 1335, 1197],               // Lifeguard
];

/// The same, at healthy members only.
pub(super) const HEALTHY_BY_CONCURRENT: [[u64; 9]; 5] = [
    [24, 9, 43, 40, 90, 204, 183, 276, 458], // SWIM
    [2, 1, 3, 7, 57, 43, 57, 157, 109],      // LHA-Probe
    [0, 1, 2, 4, 9, 10, 11, 18, 34],         // LHA-Suspicion
    [1, 5, 12, 24, 45, 63, 96, 159, 186],    // Buddy System
    [0, 1, 4, 2, 0, 6, 4, 3, 5],             // Lifeguard
];

/// First detection and full dissemination at the median, 99 % and 99.9 %, in milliseconds.
pub(super) const LATENCY_MS: [[[u64; 3]; 2]; 5] = [
    [[12_440, 16_960, 19_400], [12_900, 16_930, 20_170]], // SWIM
    [[12_420, 17_750, 20_100], [12_900, 17_980, 20_560]], // LHA-Probe
    [[12_420, 17_470, 25_410], [12_890, 17_330, 23_800]], // LHA-Suspicion
    [[12_450, 17_120, 19_160], [12_920, 17_180, 19_810]], // Buddy System
    [[12_450, 17_900, 21_200], [12_910, 18_050, 21_680]], // Lifeguard
];

/// Packets in units of 10,000 and bytes in hundredths of GiB, over all interval runs.
pub(super) const LOAD: [[u64; 2]; 5] = [
    [43_533, 14_915], // SWIM
    [42_862, 13_428], // LHA-Probe
    [48_455, 15_887], // LHA-Suspicion
    [43_562, 14_767], // Buddy System
    [48_142, 14_613], // Lifeguard
];

/// Lifeguard with other α and β, in hundredths of a percent of SWIM: first and full detection at
/// the median, 99 % and 99.9 %, false positives, and those at healthy members.
///
/// The rows are the `tuned` ones of [`ROWS`](super::ROWS), and then Lifeguard.
pub(super) const TUNED: [[u64; 8]; 9] = [
    [5_314, 5_512, 6_981, 7_307, 7_608, 7_620, 9_837, 3_115], // Lifeguard 2,2
    [5_410, 5_628, 7_288, 7_696, 7_541, 7_511, 4_364, 2_247], // Lifeguard 2,4
    [5_434, 5_674, 7_553, 7_915, 8_036, 7_858, 2_416, 1_365], // Lifeguard 2,6
    [8_296, 8_442, 9_428, 9_705, 9_907, 9_217, 3_772, 2_029], // Lifeguard 4,2
    [8_304, 8_403, 9_617, 9_669, 9_371, 9_514, 804, 950],     // Lifeguard 4,4
    [8_312, 8_442, 9_682, 9_652, 9_469, 9_271, 318, 483],     // Lifeguard 4,6
    [9_976, 9_992, 10_495, 10_573, 11_232, 10_764, 2_661, 1_538], // Lifeguard 5,2
    [9_952, 9_961, 10_271, 10_508, 11_144, 10_793, 543, 505], // Lifeguard 5,4
    [10_008, 10_008, 10_554, 10_662, 10_928, 10_749, 153, 189], // Lifeguard
];
