package master

import (
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/internal/access/audit"
)

// openAudit opens the audit log, if one is configured.
func (m *Master) openAudit() (err error) {
	if m.cfg.AuditLog != "" {
		m.audit, err = audit.Open(audit.Config{File: m.cfg.AuditLog, Tree: directories{m}, Logger: m.log.Named("audit")})
	}
	return err
}

// auditState describes the audit log for the list of masters.
func (m *Master) auditState() string {
	switch {
	case m.audit == nil:
		return "off"
	case m.audit.Failing():
		return "failing"
	}
	return "on"
}

// directories looks up the names of directories for the audit log.
type directories struct{ m *Master }

// NameOf implements audit.Tree.
func (d directories) NameOf(dir dfs.InodeID, limit int) (parent dfs.InodeID, name string, looked int, ok bool) {
	v, err := d.m.fsm.View()
	if err != nil {
		return 0, "", 0, false
	}
	defer v.Close()
	n, ok, err := v.Inode(dir)
	if err != nil || !ok || !n.IsDir() || n.Nlink == 0 {
		return 0, "", 0, false
	}
	ok = false
	err = v.Dentries(n.Parent, nil, func(candidate []byte, e namespace.Dentry) bool {
		if looked++; e.Inode == dir {
			name, ok = string(candidate), true
		}
		return !ok && looked < limit
	})
	return n.Parent, name, looked, ok && err == nil
}
