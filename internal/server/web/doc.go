// Package web is the registry's page for people: it shows what the registry
// holds, deletes, and undoes deletions.
//
// Pages are HTML from the server and work without scripts; script.js only adds
// search while one types, and copying. Each page has one view model, which a
// client that accepts application/json gets as it is.
//
// Everything is below /ui/. What somebody may see and do is decided by Viewer,
// with the same rules as the API: a repository that one may not pull does not
// exist here.
package web
