module gatewayload

go 1.27.0
