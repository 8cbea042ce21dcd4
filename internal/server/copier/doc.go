// Package copier copies an image to another repository of the same registry.
//
// A copy is the caller's own pull and push, without the transfer. The package reads every manifest,
// mounts every missing blob, and writes every manifest with a request to the registry API within
// the process. Permissions, pull rules, quotas, the audit log, and webhooks therefore apply as they
// do to any client. The package reads from the store only to plan and to check the copy, and only
// after the API has admitted the caller to the repository.
//
// A copy first reads everything into a plan, so that a refused manifest stops it before its first
// write. It sets the requested tag last, and never deletes anything, so a failed copy is finished
// by repeating it. If the destination has everything already, the copy writes nothing.
//
// An attachment is a referrer, the manifest of an attached tag (see package images), or a BuildKit
// attestation.
//
// The verdict is the decision of the destination's enforced pull rules about the stored copy, for a
// client without exemptions. It is open while a rule cannot decide, as before the copy's scan.
package copier
