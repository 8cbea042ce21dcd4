package clocktest

const isSupported = true

// hookClock makes the runtime add offset to each result of the vDSO's clock_gettime, from which it
// reads both clocks. It returns false if there is no vDSO, and must be called only once.
func hookClock() bool
