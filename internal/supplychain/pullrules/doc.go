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
// Known artifacts are not scanned, so a limit on the severity refuses these possible disguises of
// an image (disguise.go):
//
//   - An artifact with the configuration type of an image, if one of its layers is compressed or a
//     tar archive.
//   - An artifact whose configuration lists a file system, or exceeds 4 MiB.
//   - A manifest that clients read in different ways, as with both "layers" and "Layers".
//   - An index that supplies a platform through "data" or "urls", if that platform is not stored.
//
// Two legitimate artifacts list a file system: a Docker model whose first layer is not an archive,
// and a Flux artifact that is one gzipped archive without an ELF file, of at most 16 MiB, and less
// than 64 MiB when unpacked. They pass if no layer has an image's media type, and the configuration
// has the true digest of the first layer.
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
