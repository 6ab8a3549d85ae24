//! A node's part in `tigerctl recover`.
//!
//! | module | job |
//! |---|---|
//! | `order` | a recovery as the operator signs it, and the survivors that it is planned from |
//! | `files` | assessing, forking and setting aside data files |
//! | `lost` | the witnesses of what a fork has lost |
//! | `single_shard` | the list of recoveries that takes the place of a directory |

pub mod files;
pub mod lost;
pub mod order;
pub mod single_shard;
