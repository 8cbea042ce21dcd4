package config

// These variables are exported for tests.
var (
	OldNames = oldNames
	Unset    = func(name string, v any) bool { return unset(name, toNode(v)) }
)
