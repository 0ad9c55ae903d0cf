# Tests an administrator's first day with the MSI and native mode, on a disposable Windows Server.
# The directory `packages` has the MSI and next.msi. Run tests/windows/private-adapter.ps1 first.
. "$PSScriptRoot/machine.ps1"
if (Test-Path C:\ProgramData\ha-agent\agent.toml) { throw 'this machine has an agent: use a disposable machine' }
$ca = "$evidence/ha-agent-ca.pem"
$sharedName = 'print.ha.test'

Add-Type -Namespace Test -Name Api -MemberDefinition @'
[DllImport("ntdll.dll")] public static extern int NtSuspendProcess(IntPtr process);
[DllImport("ntdll.dll")] public static extern int NtResumeProcess(IntPtr process);
[DllImport("winspool.drv", CharSet = CharSet.Unicode, SetLastError = true)]
static extern bool OpenPrinter(string name, out IntPtr printer, IntPtr defaults);
[DllImport("winspool.drv")] static extern bool ClosePrinter(IntPtr printer);
public static int TryPrinter(string name) {
    IntPtr printer;
    if (!OpenPrinter(name, out printer, IntPtr.Zero)) return Marshal.GetLastWin32Error();
    ClosePrinter(printer);
    return 0;
}
'@

# Returns the service's process and its watchdog.
function Get-AgentProcess {
    $id = Get-AgentId
    $found = @(Get-CimInstance Win32_Process -Filter "Name = 'ha-agent.exe' AND (ProcessId = $id OR ParentProcessId = $id)")
    if ($found.Count -ne 2) { throw "expected the agent and its watchdog, found $($found.Count) processes" }
    Get-Process -Id $found.ProcessId
}

# Without a peer, the best result is INCOMPLETE. A skipped local check has the same exit code.
function Invoke-SelfTest([string]$Adapter, [string]$Report) {
    Invoke-Program 3 ha-agent selftest --vip native --address $vip --interface $Adapter --report "$evidence\$Report"
    if (-not (Get-Content -Raw "$evidence\$Report").Contains('Not run: peer, fence, move, announce, duplicate.')) {
        throw "a local check did not run: see $Report"
    }
}

# Each request opens a new connection, because an old one would hide a dead listener.
function Wait-WebUi {
    Wait-For 'the web UI' { Invoke-WebRequest -UseBasicParsing -DisableKeepAlive -TimeoutSec 5 "https://${vip}:8404/sign-in" }
}

function Open-Queue([string]$Server) {
    # The spooler remembers which names are its own.
    Clear-DnsClientCache
    Restart-Service Spooler -Force
    Wait-For "the queue on $Server" -Seconds 20 {
        $code = [Test.Api]::TryPrinter("\\$Server\ha-test")
        if ($code) { throw ('OpenPrinter failed with 0x{0:x}' -f $code) }
        $true
    }
}

function Wait-SharedName([string]$Address) {
    Wait-For "$sharedName to resolve to $Address" {
        Clear-DnsClientCache
        "$([Net.Dns]::GetHostAddresses($sharedName))" -eq $Address
    }
}

Test-Claim 'The capture starts' { Start-Capture setup }
Test-Claim 'The MSI installs' -Required { Install-Msi packages\ha-agent-*-x64.msi }
Test-Claim 'The self-test finds no fault' { Invoke-SelfTest 'vEthernet (ha-test)' selftest.txt }
Test-Claim 'Setup refuses ArpRetryCount = 0' {
    $output = Invoke-WithArpRetryCount 0 { Invoke-Setup 1 }
    $output
    if ("$output" -notmatch 'ArpRetryCount') { throw 'setup failed for another reason' }
}
Test-Claim 'Setup brings up the VIP' -Required {
    Add-Gateway
    Invoke-Setup 0
    Wait-Vip
}
Test-Claim 'Renewals cause no address notifications' -Question {
    # Duplicate detection ends with a notification of its own.
    Start-Sleep 10
    Register-ObjectEvent ([Net.NetworkInformation.NetworkChange]) NetworkAddressChanged -SourceIdentifier address
    Start-Sleep 20
    Unregister-Event address
    $count = @(Get-Event | Where-Object SourceIdentifier -eq address).Count
    if ($count) { throw "$count notifications in 20 s" }
}
# This test runs before Windows trusts the CA, so that it depends on --cacert.
Test-Claim 'The documented curl.exe command works' {
    Wait-For 'the web CA' { Invoke-Program 0 ha-cli ui ca --output-file $ca; $true }
    $user = ha-cli user add prometheus --role viewer --password --output json | Out-String | ConvertFrom-Json
    # Git has another curl.exe on the runner's PATH.
    $curl = "$env:SystemRoot\System32\curl.exe"
    Invoke-Program 0 $curl --version
    foreach ($address in $own, $vip) {
        # Server 2016 and 2019 have only TLS 1.2.
        foreach ($version in 'default', '1.2') {
            Invoke-Program 0 $curl --ssl-revoke-best-effort --cacert $ca -u "prometheus:$($user.password)" `
                "https://${address}:8404/api/v1/status" --tls-max $version --fail --silent --show-error --max-time 20
        }
    }
}
Test-Claim 'PowerShell opens the web UI' {
    Invoke-Program 0 certutil -addstore Root $ca
    Wait-WebUi
}
$expiry = 'The web UI answers after the VIP expired in a stall'
Test-Claim $expiry {
    $processes = Get-AgentProcess
    try {
        foreach ($process in $processes) {
            if ([Test.Api]::NtSuspendProcess($process.Handle)) { throw "cannot suspend process $($process.Id)" }
        }
        # The stall should end before the lease does, because a new lease opens new listeners anyway.
        $stall = Measure-Command { Wait-For 'the VIP to expire' { -not (Test-Address $vip) } -Seconds 10 -PauseMs 10 }
    } finally {
        foreach ($process in $processes) { $null = [Test.Api]::NtResumeProcess($process.Handle) }
    }
    "The VIP expired after $($stall.TotalSeconds) s."
    Wait-Vip
    Wait-WebUi
}
# A slow runner can also lose the lease, which is a different event.
Test-Claim 'An event reports the expiry' -Question -Needs $expiry {
    Wait-For 'the event' { (Invoke-Program 0 ha-cli events --since 2m) -match 'added it again' } -Seconds 10
}
foreach ($retries in 3, 0) {
    Test-Claim "The node announces the VIP with ArpRetryCount = $retries" {
        Stop-Service ha-agent
        Invoke-WithArpRetryCount $retries {
            try { Start-Capture "announcement-$retries" } finally { Start-Service ha-agent }
            Wait-Vip
            # The capture is readable only after it ends, and duplicate detection takes 3 s.
            Start-Sleep 10
            Start-Capture "after-announcement-$retries"
        }
        $targets = @(Get-ArpTarget "$evidence\announcement-$retries.pcapng" $vip)
        "Gratuitous ARP: $($targets -contains $vip). Request to the gateway: $($targets -contains $gateway)."
        if (-not $targets) { throw 'no ARP frame has the VIP as its sender' }
    }
}
Test-Claim 'The MSI upgrades a native node without a reboot' {
    $old = (Get-AgentProcess).StartTime
    Install-Msi packages\next.msi
    Wait-Vip
    if (Get-AgentProcess | Where-Object StartTime -in $old) { throw 'a process of the old package still runs' }
}

$queue, $dns = 'OpenPrinter accepts the computer name', 'A local DNS server resolves the shared name to the VIP'
Test-Claim $queue {
    # docs/applications/windows-print.md#make-smb-accept-the-vips-name prescribes these values.
    Set-ItemProperty "$system\Services\LanmanServer\Parameters" DisableStrictNameChecking 1
    Set-ItemProperty "$system\Control\Print" DnsOnWire 1
    Set-ItemProperty "$system\Control\Lsa\MSV1_0" BackConnectionHostNames ([string[]]$sharedName)
    Restart-Service LanmanServer -Force
    Set-Service Spooler -StartupType Manual
    Start-Service Spooler
    Add-PrinterDriver 'Generic / Text Only'
    Add-Printer -Name ha-test -DriverName 'Generic / Text Only' -PortName 'FILE:' -Shared -ShareName ha-test
    Open-Queue $env:COMPUTERNAME
}
Test-Claim $dns {
    Install-WindowsFeature DNS -IncludeManagementTools
    Wait-For 'the DNS server' { Add-DnsServerPrimaryZone -Name ha.test -ZoneFile ha.test.dns -PassThru }
    Add-DnsServerResourceRecordA -ZoneName ha.test -Name print -IPv4Address $vip
    Add-DnsClientNrptRule -Namespace .ha.test -NameServers $own
    Wait-SharedName $vip
}
Test-Claim 'OpenPrinter accepts the shared name without a hosts entry' -Question -Needs $queue, $dns {
    Wait-Vip
    Open-Queue $sharedName
}
Test-Claim 'OpenPrinter accepts the shared name with a hosts entry' -Needs $queue {
    Add-Content "$env:SystemRoot\System32\drivers\etc\hosts" "`r`n$own $sharedName"
    Wait-SharedName $own
    Open-Queue $sharedName
}

# A second adapter on the private switch takes its lease from the first.
$leased = 'vEthernet (ha-dhcp)'
$dhcp = 'A local DHCP server leases an address'
Test-Claim $dhcp {
    Stop-Service ha-agent
    Install-WindowsFeature DHCP -IncludeManagementTools
    Wait-For 'the DHCP server' {
        Add-DhcpServerv4Scope -Name ha-test -StartRange 192.0.2.50 -EndRange 192.0.2.59 -SubnetMask 255.255.255.0 -PassThru
    }
    Add-VMNetworkAdapter -ManagementOS -SwitchName ha-test -Name ha-dhcp
    Wait-For 'a lease' { Get-NetIPAddress -InterfaceAlias $leased -PrefixOrigin Dhcp -AddressState Preferred } -Seconds 120
}
Test-Claim 'Native mode works on a DHCP adapter, which keeps its lease' -Needs $dhcp {
    Invoke-SelfTest $leased selftest-dhcp.txt
    # Each command fails if nothing matches.
    Get-NetIPInterface -InterfaceAlias $leased -AddressFamily IPv4 -Dhcp Enabled
    Get-NetIPAddress -InterfaceAlias $leased -PrefixOrigin Dhcp -AddressState Preferred
}
exit $failures.Count
