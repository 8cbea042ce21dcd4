// Package route parses, authenticates, and audits the requests below /ui/, and sends their
// responses. A handler returns a Page, whose view is sent as HTML or as JSON.
package route
