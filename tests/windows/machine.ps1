# The helpers that change a disposable Windows machine. They need an elevated Windows PowerShell.
. "$PSScriptRoot/helpers.ps1"
$own, $vip = $env:HA_OWN_ADDRESS, $env:HA_SPARE_ADDRESS
$subnet, $gateway = '192.0.2.0/24', '192.0.2.254'
$system = 'HKLM:\SYSTEM\CurrentControlSet'
$env:Path += ';C:\Program Files\ha-agent'

# Windows runs one capture at a time, so a new capture ends the previous one.
function Start-Capture([string]$Name) {
    Stop-Capture
    Invoke-Program 0 pktmon filter remove
    Invoke-Program 0 pktmon filter add arp -d ARP
    Invoke-Program 0 pktmon filter add subnet -i $subnet
    Invoke-Program 0 pktmon start --capture --pkt-size 0 --file-name "$evidence\$Name.etl"
}

function Stop-Capture {
    foreach ($file in Get-ChildItem "$evidence/*.etl") {
        Invoke-Program 0 pktmon stop
        Invoke-Program 0 pktmon etl2pcap $file.FullName --out "$evidence\$($file.BaseName).pcapng"
        Remove-Item $file.FullName
    }
}

function Install-Msi([string]$Pattern) {
    $msi = Get-Item $Pattern
    $words = "/i `"$($msi.FullName)`" /qn /l*v `"$evidence\$($msi.Name).log`""
    $code = (Start-Process msiexec -Wait -PassThru -ArgumentList $words).ExitCode
    if ($code) { throw "msiexec exited with ${code}: see $($msi.Name).log" }
}

function Get-TestAdapter { (Get-NetIPAddress -IPAddress $own).InterfaceIndex }

# The agent announces the VIP to the next hop of every route on the adapter.
function Add-Gateway { New-NetRoute 198.51.100.0/24 -InterfaceIndex (Get-TestAdapter) -NextHop $gateway }

function Wait-Vip { Wait-For 'the VIP' { Test-Address $vip } }

function Get-AgentId { (Get-CimInstance Win32_Service -Filter "Name = 'ha-agent'").ProcessId }

# By default the node uses native mode, and Windows' RPC endpoint mapper on port 135 stands in for the application.
function Invoke-Setup([int]$ExitCode, [string[]]$Options = ('--profile', 'custom', '--set', 'ports=135', '--failover-only')) {
    Invoke-Program $ExitCode ha-agent setup @Options `
        --virtual-ip "$vip/24" --name node-1 --listen $own --web-allow $subnet --yes
}

# A runner cannot reboot to activate ArpRetryCount, so this also sets the adapter's equivalent.
function Invoke-WithArpRetryCount([int]$Count, [scriptblock]$Action) {
    $interface = Get-NetIPInterface -InterfaceIndex (Get-TestAdapter) -AddressFamily IPv4
    $previous = $interface.DadTransmits
    Set-ItemProperty "$system\Services\Tcpip\Parameters" ArpRetryCount $Count
    try {
        Set-NetIPInterface -InterfaceIndex $interface.InterfaceIndex -AddressFamily IPv4 -DadTransmits $Count
        & $Action
    } finally {
        Remove-ItemProperty "$system\Services\Tcpip\Parameters" ArpRetryCount
        Set-NetIPInterface -InterfaceIndex $interface.InterfaceIndex -AddressFamily IPv4 -DadTransmits $previous
    }
}
