package node

// StoreStatus describes the store of a backend.
type StoreStatus struct {
	Group     uint32
	Open      bool // false if the backend is disabled, in which case the other fields are unknown
	Records   int64
	Bytes     int64 // total size of data files
	LiveBytes int64 // the part of Bytes that live records use; compaction frees the rest
	DiskBytes int64 // size of the file system
	FreeBytes int64 // free space in the file system that this user may use
	ReadOnly  error // why the store is read-only; nil if it is writable
}

// Stores describes the stores of all backends, in the order of the configuration.
func (n *Node) Stores() []StoreStatus {
	list := make([]StoreStatus, 0, len(n.backends))
	for _, b := range n.backends {
		s := StoreStatus{Group: b.group}
		if store := b.acquire(); store != nil {
			st := store.Stats()
			b.release()
			s.Open = true
			s.Records = st.Records
			s.Bytes = st.FileBytes
			s.LiveBytes = st.LiveBytes
			s.DiskBytes = st.DiskBytes
			s.FreeBytes = st.FreeBytes
			s.ReadOnly = st.ReadOnly
		}
		list = append(list, s)
	}
	return list
}
