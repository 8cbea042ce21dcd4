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
//
// A dispatcher gives each digest to at most one job, which runs the tool with updates off. Only the
// probe, a scan of a generated image at the start and then hourly, may update the databases. Trivy
// exits with 0 even if its Java database is damaged or is being replaced, so each job repeats the
// probe after its scan, and discards the report if the probe newly fails or a database file has
// changed.
package scanner
