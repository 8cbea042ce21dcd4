// Package scanner runs Trivy or Grype on the images of a registry, and uploads the results.
//
// It downloads each image into a temporary OCI layout, and runs the tool on that directory. The
// tool (Trivy or Grype) therefore needs no credentials and no connection to the registry, and scans
// only content that has been verified against its digest. The tool is configured through its own
// environment variables, which also select the source of its vulnerability database.
//
// Only the operator's VEX documents can suppress a finding. The layout holds none of an image's
// attachments, so the tool cannot see the statements that a pusher has attached.
//
// Images are untrusted input for the tool, so each run has a deadline and a limit on its output.
package scanner
