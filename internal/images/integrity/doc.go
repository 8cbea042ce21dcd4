// Package integrity checks the referential integrity of a registry's records and lists, and repairs
// inconsistencies. It implements the image checks of fsck.
//
// The algorithm is a sort-merge join. A scan of all records produces facts, such as "the tag list
// of this repository must contain this name". The facts are sorted by the list that they concern,
// with an external merge sort if they exceed the memory limit. Each list is then read once and
// compared with its facts.
//
// The facts are checked in passes. Each pass handles one range of the sorted facts that fits into
// memory. It reads them from the temporary file of the merge sort or, if there is no such file,
// gathers them by scanning all records again.
//
// The check also looks for garbage that has no review. A suspect is an object that may be garbage,
// and should therefore have a review. Package db defines reviews, links, ledgers, claims, and
// fences.
package integrity
