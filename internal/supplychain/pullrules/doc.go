// Package pullrules decides whether an image satisfies the rules in policy.pull, which require a
// signature, limit the severity of fixable vulnerabilities, or both.
//
// A check stores nothing. It reads the current signatures and scan results, and caches only facts
// about immutable content, so every machine gives the same answer as soon as a change is stored.
//
// Anyone who may push can craft arbitrary manifests and blobs, so a manifest is never exempt from
// the rules merely because of what it claims to be. Signatures and other attachments are exempt
// only after a check that no client can run or install them (attachment.go). If a check reaches one
// of its limits, the result is "undecided", which never counts as passing.
//
// A rule can have exceptions, each of which tolerates one image or vulnerability until a given
// time. They come from the configuration file, and from package exceptions if the rule names
// approvers. If the approved exceptions cannot be trusted, a check proceeds without them.
//
// A gate is a rule that is enforced in a mirrored repository (gate.go). Its pattern must name the
// upstream, because it has an effect only on clients that cannot fall back to upstream. A gate
// accepts only stored manifests, and always requires a scan if it limits the severity.
//
// Package images defines the fingerprint of a repository.
package pullrules
