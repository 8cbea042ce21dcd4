// Package mirrorcache limits the total size and the age of the images that package mirror has
// cached. It evicts the least recently pulled images first. An evicted image is simply deleted,
// because it can be fetched from upstream again.
//
// The list of cached content (db.MirroredList) holds the size and the time of last use of every
// cached manifest and blob.
package mirrorcache
