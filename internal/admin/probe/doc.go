// Package probe tests a registry as a client does, and so covers what the server cannot see: DNS,
// certificates, proxies, and token servers.
//
// A probe is a sequence of steps that ends at the first failure. It never retries, because a retry
// would hide the failures that it is meant to find. It moves a tag between two fixed images that
// share one layer, so that a cached tag is noticed, and the registry does not grow.
package probe
