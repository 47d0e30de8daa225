package budget

// Purse is the former name of Allowance.
//
// Deprecated: Use [Allowance].
type Purse = Allowance

// NewPurse is the former name of NewAllowance.
//
// Deprecated: Use [NewAllowance].
func NewPurse(spent float64, soft bool, ask func()) *Allowance { return NewAllowance(spent, soft, ask) }

// Book is the former name of Ledger.
//
// Deprecated: Use [Ledger].
type Book = Ledger

// Question is the former name of SpendingReport.
//
// Deprecated: Use [SpendingReport].
type Question = SpendingReport
