// Package web serves the registry's web pages below /ui/, on which users browse, compare, delete,
// and restore images.
//
// The pages are rendered on the server and work without JavaScript; script.js only adds live
// search, copying, and selection. Each page has one view model, which a client that accepts
// application/json receives as a document.
//
// A Viewer has the same permissions as in the API. A repository that the viewer may not pull is
// treated as if it did not exist.
//
// A page never presents content that it could not read as empty or unchanged. Instead, it reports
// every omission in its Notices. The limits on reading pushed content are defined in limits.go.
package web
