// Package mirrorcache keeps the images that package mirror stores within their limits of space and
// age. It evicts the least recently pulled images first. Here, to evict an image means to delete
// it, because it can be fetched from upstream again.
//
// The list of cached content (db.MirroredList) holds the size and the time of last use of every
// cached manifest and blob.
package mirrorcache
