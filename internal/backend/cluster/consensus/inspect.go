package consensus

// Consistent reports whether the member's records are exactly the result of a prefix of the log. They
// are not before its first snapshot, or while it installs one.
func (r *Runner) Consistent() bool {
	applied := r.Status().Applied
	return applied > 0 && r.member.inOrder(applied)
}
