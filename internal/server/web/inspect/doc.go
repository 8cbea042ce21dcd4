// Package inspect describes images and artifacts from their manifests, configurations, attachments,
// and scans. Pushed content is untrusted, so limits.go bounds what is read. The caller checks the
// permissions. Package web defines the terms.
package inspect
