package health

import (
	"slices"

	"dfs/client"
	"dfs/internal/wording"
)

// auditLogs warns of masters that cannot write their audit log, or have none although another has.
func (v *Verdict) auditLogs(masters []client.MasterInfo) {
	wanted := slices.ContainsFunc(masters, func(m client.MasterInfo) bool { return m.AuditLog == "on" || m.AuditLog == "failing" })
	var names []string
	for _, m := range masters {
		if m.AuditLog == "failing" || m.AuditLog == "off" && wanted {
			names = append(names, m.Name+": "+m.AuditLog)
		}
	}
	if len(names) > 0 {
		v.add(auditLogMissing, int64(len(names)), wording.Count(len(names), "master")+" without an audit log ("+abbreviate(names)+")", "",
			Step{Text: "Calls are not recorded while such a master leads. If its audit log is off, set audit_log and restart it. If it is failing, the master's own log says why."})
	}
}
