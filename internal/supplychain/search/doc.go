// Package search finds images by name, tag, digest, package, or vulnerability. It also summarizes
// all vulnerabilities, and finds the images that are due for a scan. Finally, it finds an image's
// bases, which are the stored images that it extends (see lineage.extends), and the images that are
// derived from it, or are its copies (see Uses).
//
// Each process keeps its own search index in memory, so there is no stored format. The index is
// empty until the first query, and no work is done between queries. Every query starts an update,
// which compares each repository's lists of manifests, tags, and scans with the index, and reads
// only the entries that have changed. If the update takes too long, the query is answered from the
// partial index, and the answer says so.
//
// Each distinct package or finding (a vulnerability in a package) is a term, and a dictionary
// assigns a number to each term. Each image has a sorted, delta-encoded list of term numbers. A
// query first finds the matching terms in the dictionary, and then looks for their numbers in every
// image's list. Such a forward index needs one or two bytes for each package of an image, and
// replacing an image's list is trivial. An inverted index would answer faster, but would need far
// more memory or code.
package search
