// Package scans stores the results of vulnerability scans. No scanner runs in the registry: a
// client scans an image and uploads a scan.Report.
//
// A result is stored in a separate record rather than as a referrer, because anyone who may push
// could forge a referrer, and because mirrored and followed repositories accept no pushes. A result
// stays as long as its manifest exists or can be restored, and is then removed with the manifest
// (db.DB.RemoveScan). The backup in a bucket keeps the findings (see Saved). Imports and followers
// copy no results, because they do not trust them.
//
// The record (db.ScanKey) holds the last successful scan. Its attribute "scan" is a Summary with a
// format version, and its content is the report. Both are JSON, and the content is compressed with
// gzip. A record of another version counts as missing, so the image is scanned again.
//
// The list db.ScansList holds the last attempt for each manifest. A failed scan changes only this
// list, so it cannot overwrite a result. A successful scan writes the record before the list entry,
// so an interrupted write leaves the image due for another scan.
package scans
