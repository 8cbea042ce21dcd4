package server

import (
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
)

// quietPeriod is how long after its last occurrence a failure ends without any success.
const quietPeriod = 5 * time.Minute

// persistence says when most failures become problems, and when they end.
var persistence = failure.Limits{Count: 3, Span: time.Minute, Recovery: 45 * time.Second, Quiet: quietPeriod}
