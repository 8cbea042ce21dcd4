package failure

import "time"

// QuietPeriod is how long after its last occurrence a failure ends without any success.
const QuietPeriod = 5 * time.Minute

// DefaultLimits says when most failures become problems, and when they end.
var DefaultLimits = Limits{Count: 3, Span: time.Minute, Recovery: 45 * time.Second, Quiet: QuietPeriod}
