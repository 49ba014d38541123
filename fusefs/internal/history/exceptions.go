package history

// Exception names a case that docs/guide/consistency.md admits.
type Exception string

func (f *file) excuseFailure(c *Call) Exception { return "" }

func (f *file) excuseZeros(c *Call, offset int64) Exception { return "" }

func (f *file) excuseOldEnd(c *Call, offset int64) Exception { return "" }
