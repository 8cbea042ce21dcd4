// Package scans stores the results of vulnerability scans. No scanner runs in the registry: a
// client scans an image and uploads a scan.Report.
//
// A result is a record of its own and not a referrer, because pushers could forge a referrer, and
// because mirrored and followed repositories accept no pushes. It stays as long as its manifest can
// be restored, and is then removed with it (db.DB.RemoveScan). The backup in a bucket keeps the
// findings (see Saved). Imports and followers copy no results, because they do not trust them.
//
// The record (db.ScanKey) holds the last successful scan. Its attribute "scan" is a Summary with a
// format version, and its content is the report. Both are JSON, and the content is compressed with
// gzip. A record of another version counts as missing, so the image is scanned again.
//
// The list db.ScansList holds the last attempt for each manifest. A failed scan changes only this
// list, so it cannot overwrite a result. A successful scan writes the record before the list entry,
// so an interrupted write leaves the image due for another scan.
package scans
