package distpath

// CacheStates lists the files in which the versions and modes of Distribution's pull-through cache
// keep their state.
var CacheStates = []string{"/scheduler-state.json", "/scheduler-state-v2.json", "/docker/registry/v2/proxy-lru.json"}
