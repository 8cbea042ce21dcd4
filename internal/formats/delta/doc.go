// Package delta describes a gzip file, the target, by its differences from a similar file, the
// base. A receiver that has the base rebuilds the target bit for bit, so its digest stays the same.
//
// # Gzip
//
// A gzip file (RFC 1952) is a series of members. A member has a header, a series of blocks
// (RFC 1951), and a trailer. A block has a header too, followed by tokens. A token is either one
// literal byte, or a back-reference such as "repeat 20 bytes from 300 bytes ago".
//
// Each block's header defines Huffman codes, which assign a sequence of bits to each token.
// Frequent tokens get short sequences. Tokens and blocks therefore begin at any bit of a byte.
//
// # Method
//
// If two archives contain the same file, a compressor produces nearly the same tokens for it in
// both. Their bits differ nevertheless, because the blocks begin elsewhere and have other codes.
// This package therefore compares tokens. It never expands back-references, and never compresses.
//
// A delta is the target's own bit stream without the sequences of tokens that the base has too. A
// copy instruction replaces each such sequence: the receiver takes the tokens from the base, and
// writes them with the codes of the target's block. All other bits are sent verbatim, including
// headers, padding, and anything that is not valid gzip. A delta is thus exact for any input.
//
// # Format
//
// A delta begins with "EDL" and a byte with the Version. Frames follow, each of which begins with
// a byte for its kind:
//
//   - 0, a heartbeat, has no content. It shows that the sender is still indexing the base.
//   - 1 has four sections, each preceded by its length in bytes as an unsigned varint. The first
//     three are the columns of a table of instructions, as signed varints that are compressed with
//     zstd. The fourth holds the verbatim bits, padded to whole bytes. See type instruction.
//   - 2 is the last frame. Its content is the rest of the target, unchanged.
//
// # Limits
//
// Layers and deltas are untrusted. Neither side needs temporary files. Encode needs at most about
// 80 MiB of memory, and a Reader about 60 MiB. The CPU time for each byte is limited by a budget.
package delta
