module gatewayload

go 1.19
