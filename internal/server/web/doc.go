// Package web serves the registry's web pages below /ui/, on which users browse, compare, delete,
// and restore images.
//
// The pages are rendered on the server and work without JavaScript; script.js only adds live
// search, copying, and selection. Each page has one view model, which a client that accepts
// application/json receives as a document.
//
// A form with typed fields is written with frame.Form and the templates in form.html. If its
// handler fails, the router shows the form again, with the error beside the field that
// route.InField names. Any other posted form includes form.Guard. The router then performs each
// submission only once. A form that acts on displayed state pins it in its parameters, or names it
// with form.Showing. Each form needs an entry in sampleSubmissions.
//
// The viewer (access.Viewer) is the user who requests a page, and has the same permissions as in
// the API. A repository that the viewer may not pull is treated as if it did not exist.
//
// If a page cannot read some content, it says so in a notice (display.Notices), and never shows
// that content as empty or unchanged.
//
// The package uses these terms:
//
//   - A finding is a vulnerability that a scan has found in a package of an image.
//   - A pull rule (setting policy.pull) refuses to serve images that, for example, lack a trusted
//     signature or have severe findings.
//   - An attachment is a signature, an SBOM, or another artifact that describes an image.
//   - A manager is a user whom the setting policy.robots allows to manage the tokens of certain
//     robots.
//
// Package running defines an environment, and package gc defines a review.
package web
