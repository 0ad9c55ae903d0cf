# The helpers for Windows containers, which have their own addresses and ARP caches.
. "$PSScriptRoot/machine.ps1"

function Start-Machine([string]$Name, [string]$Address) {
    Invoke-Program 0 docker run --detach --name $Name --network ha-test --ip $Address `
        mcr.microsoft.com/windows/servercore:ltsc2022 ping -t 127.0.0.1
}

# Creates a private network with this machine and the container `client`.
function Start-Client {
    Start-Service docker
    Invoke-Program 0 docker network create --driver nat --subnet $subnet --gateway $own ha-test
    # The client is also the node's gateway, so it receives the announcements that a router would.
    Start-Machine client $gateway
    Wait-For $own { Test-Address $own }
    Add-Gateway
}

# ping.exe also exits with 0 for "host unreachable", but only an echo reply has a TTL.
function Test-Ping([string]$Address) { "$(docker exec client ping -n 2 -w 1000 $Address)" -match 'TTL=' }

function Get-ClientArpEntry([string]$Address) { Find-ArpEntry (Invoke-Program 0 docker exec client arp -a) $Address }
