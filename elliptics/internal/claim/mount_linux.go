package claim

import "golang.org/x/sys/unix"

// mountKinds has the file systems whose locks may not reach another path or machine.
var mountKinds = map[uint32]string{
	unix.FUSE_SUPER_MAGIC: "FUSE",
	unix.NFS_SUPER_MAGIC:  "NFS",
	unix.SMB_SUPER_MAGIC:  "SMB",
	unix.SMB2_SUPER_MAGIC: "SMB",
	unix.CIFS_SUPER_MAGIC: "SMB",
	unix.V9FS_MAGIC:       "9P",
	unix.CEPH_SUPER_MAGIC: "CephFS",
	unix.AFS_FS_MAGIC:     "AFS",
	unix.AFS_SUPER_MAGIC:  "AFS",
	0x19830326:            "BeeGFS",
	0x0bd00bd0:            "Lustre",
	0x786f4256:            "VirtualBox",
}

func mountKind(dir string) string {
	var stat unix.Statfs_t
	if unix.Statfs(dir, &stat) != nil {
		return ""
	}
	return mountKinds[uint32(stat.Type)]
}
