module restfleet

go 1.19
