package gossip

// Person is the former name of User.
//
// Deprecated: Use [User].
type Person = User

// Aside is the former name of QuarantinedRecord.
//
// Deprecated: Use [QuarantinedRecord].
type Aside = QuarantinedRecord

// Past is the former name of BackupMetadata.
//
// Deprecated: Use [BackupMetadata].
type Past = BackupMetadata
