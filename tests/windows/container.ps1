# Tests native mode from Windows containers.
# It needs a disposable Windows Server 2022 with Docker, and the MSI in the directory `packages`.
. "$PSScriptRoot/docker.ps1"
if (Test-Path C:\ProgramData\ha-agent\agent.toml) { throw 'this machine has an agent: use a disposable machine' }

function Test-ArpEntry([string]$Mac) { (Get-ClientArpEntry $vip) -eq $Mac }

Test-Claim 'A container starts on a private network' -Required { Start-Client }
Test-Claim 'The capture starts' { Start-Capture container }
# If this test fails, a later reply proves nothing about setup's rule.
$firewall = 'Windows Firewall drops pings before setup'
Test-Claim $firewall {
    Set-NetFirewallProfile -All -Enabled True -DefaultInboundAction Block
    # The runner's image or Docker may have allowed pings, which a new server does not.
    Get-NetFirewallPortFilter | Where-Object Protocol -eq ICMPv4 | Get-NetFirewallRule |
        Where-Object { $_.Direction -eq 'Inbound' -and $_.Action -eq 'Allow' } | Disable-NetFirewallRule
    if (Test-Ping $own) { throw "$own answers already" }
}
Test-Claim 'Setup brings up the VIP' -Required {
    Install-Msi packages\ha-agent-*-x64.msi
    Invoke-Setup 0
    Wait-Vip
}
Test-Claim 'The VIP answers pings through the firewall' -Needs $firewall { Wait-For 'an echo reply' { Test-Ping $vip } }
Test-Claim 'The web UI answers through the firewall' -Needs $firewall {
    Wait-For 'the web CA' { Invoke-Program 0 ha-cli ui ca --output-file "$evidence\ca.pem"; $true }
    Invoke-Program 0 docker cp "$evidence\ca.pem" client:C:\ca.pem
    Invoke-Program 0 docker exec client curl.exe --ssl-revoke-best-effort --cacert C:\ca.pem `
        --fail --silent --show-error --max-time 20 "https://${vip}:8404/sign-in"
}
foreach ($retries in 3, 0) {
    Test-Claim "The gateway follows the VIP with ArpRetryCount = $retries" {
        $mac = (Get-NetAdapter -IncludeHidden -InterfaceIndex (Get-TestAdapter)).MacAddress
        Stop-Service ha-agent
        try {
            Start-Machine old-owner $vip
            Wait-For 'the client to learn the old owner' { (Test-Ping $vip) -and -not (Test-ArpEntry $mac) }
        } finally {
            Invoke-Program 0 docker rm --force old-owner
        }
        Invoke-WithArpRetryCount $retries {
            Start-Service ha-agent
            Wait-Vip
            # The client sends nothing, so only an announcement can change its entry.
            Wait-For 'the client to learn the new owner' { Test-ArpEntry $mac } -Seconds 10
        }
    }
}
exit $failures.Count
