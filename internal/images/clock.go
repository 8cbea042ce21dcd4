package images

import "github.com/elliptics-registry/elliptics-registry/internal/store/timescale"

// ClockFloor is earlier than any record. A clock that shows an earlier time is
// wrong.
var ClockFloor = timescale.Epoch
