module example.com/database

go 1.27

require (
	github.com/jackc/pgx/v5 v5.11.0
	github.com/perigee-edge/perigee/guest v0.0.0
	github.com/redis/go-redis/v9 v9.7.3
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/dgryski/go-rendezvous v0.0.0-20200823014737-9f7001d12a5f // indirect
	github.com/jackc/pgpassfile v1.0.0 // indirect
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761 // indirect
	github.com/stretchr/testify v1.12.1 // indirect
	golang.org/x/text v0.29.0 // indirect
)

replace github.com/perigee-edge/perigee/guest => ../../guest
