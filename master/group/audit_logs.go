package group

// auditLogOf returns the state of a master's audit log, or "" if that is unknown. It is not in
// the master's record, because earlier releases stop at a command with an unknown field.
func (l *Leader) auditLogOf(id uint64) string {
	if id == l.ID {
		return l.self.AuditLog()
	}
	state, _ := l.auditLogs.Load(id)
	text, _ := state.(string)
	return text
}
