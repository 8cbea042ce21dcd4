// Package registry assembles the components that work on the open storage: the image store and its
// API, garbage collection, the pull-through cache, the followers, and the backup. It opens no port.
package registry
